import { byLines, GZIPPED, type IndexParser, listed, malformed } from './listing.ts';

/** `go get` passes over prereleases. */
const RELEASE = /^v\d{1,20}\.\d{1,20}\.\d{1,20}(?:\+incompatible)?(?=\s|$)/;
const RELEASES_MAX = 10_000;
const byNumbers = new Intl.Collator('en', { numeric: true }).compare;

/** Finds the files that a proxy has for each release in `@v/list`, lowest first. The list itself has no order. */
export function versionListParser(url: string): IndexParser {
  const versions = new Set<string>();
  const lines = byLines((line) => {
    const [version] = RELEASE.exec(line) ?? [];
    if (version && versions.add(version).size > RELEASES_MAX)
      throw malformed(`it has more than ${RELEASES_MAX} versions`);
    return [];
  });
  const filesOf = (version: string) =>
    ['info', 'mod', 'zip'].flatMap((series) =>
      listed(`./${version}.${series}`, url, { series, fields: GZIPPED }),
    );
  return {
    write: lines.write,
    end() {
      lines.end();
      return [...versions].sort(byNumbers).flatMap(filesOf);
    },
  };
}

import { byLines, GZIPPED, type IndexParser, listed } from './listing.ts';

/** `go get` passes over prereleases. */
const RELEASE = /^v\d+\.\d+\.\d+(?:\+incompatible)?(?=\s|$)/;

/** Finds the files that a proxy has for each release in `@v/list`. */
export const versionListParser = (url: string): IndexParser =>
  byLines((line) => {
    const [version] = RELEASE.exec(line) ?? [];
    return (version ? ['info', 'mod', 'zip'] : []).flatMap((series) =>
      listed(`./${version}.${series}`, url, { series, fields: GZIPPED }),
    );
  });

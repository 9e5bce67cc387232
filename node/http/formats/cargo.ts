import * as v from 'valibot';
import { jsonParser } from './json.ts';
import { byLines, GZIPPED, hashOf, type IndexParser, listed, malformed } from './listing.ts';

/** A line has all dependencies and features of its version, characters. */
const LINE_MAX = 512 * 1024;
/** Number of versions at the end of the file that are listed. A registry appends new ones. */
const VERSIONS_MAX = 16;
const word = v.pipe(v.string(), v.regex(/^\w[\w.+-]{0,127}$/));
const VERSION = v.pipe(v.string(), v.parseJson(), v.object({ name: word, vers: word, cksum: word }));
type Version = v.InferOutput<typeof VERSION>;

/** Reads the file of a crate in a sparse index. Only `config.json` tells where its versions are. */
export function crateParser(url: string): IndexParser {
  let versions: Version[] = [];
  const lines = byLines((line) => {
    // Skip lines that cannot be parsed, as cargo does.
    const version = line.startsWith('{') ? v.safeParse(VERSION, line) : undefined;
    if (version?.success) versions = [...versions, version.output].slice(-VERSIONS_MAX);
    return [];
  }, LINE_MAX);
  const parser = (): IndexParser =>
    jsonParser(['$.dl'], (template) =>
      (typeof template === 'string' ? versions : []).flatMap((version) =>
        listed(downloadOf(String(template).slice(0, 1_024), version), url, {
          hash: hashOf('sha256', version.cksum),
          series: 'crate',
          fields: GZIPPED,
        }),
      ),
    );
  return {
    write: lines.write,
    end() {
      lines.end();
      const last = versions.at(-1);
      if (!last) throw malformed('it has no version of a crate');
      const config = `${prefixOf(last.name).replace(/[^/]+/g, '..')}/config.json`;
      return listed(config, url, { isIndex: true, series: 'config', revision: last.vers, parser });
    },
  };
}

function prefixOf(name: string): string {
  if (name.length < 3) return String(name.length);
  return name.length === 3 ? `3/${name[0]}` : `${name.slice(0, 2)}/${name.slice(2, 4)}`;
}

function downloadOf(template: string, { name, vers, cksum }: Version): string {
  const values: Record<string, string> = {
    '{crate}': name,
    '{version}': vers,
    '{prefix}': prefixOf(name),
    '{lowerprefix}': prefixOf(name).toLowerCase(),
    '{sha256-checksum}': cksum,
  };
  const filled = template.replace(/\{[\w-]+\}/g, (marker) => values[marker] ?? marker);
  return filled === template ? `${template}/${name}/${vers}/download` : filled;
}

import * as v from 'valibot';
import { jsonParser } from './json.ts';
import { hashOf, type IndexParser, listed, sizeOf, UNCODED } from './listing.ts';

const PACKAGE = v.object({ name: v.string(), size: v.nullish(v.number()), sha256: v.nullish(v.string()) });
const FILE = /^[\w.+!-]+\.(?:conda|tar\.bz2)$/;

/** Finds the packages in `repodata.json`. */
export function repodataParser(url: string): IndexParser {
  let base = url;
  // A path cannot spell the key `packages.conda`.
  return jsonParser(['$.*.*'], (value, [section, file]) => {
    if (section === 'info' && file === 'base_url' && typeof value === 'string')
      base = URL.parse(value.replace(/\/?$/, '/'), url)?.href ?? url;
    const isPackage = section === 'packages' || section === 'packages.conda';
    if (!isPackage || !FILE.test(String(file)) || !v.is(PACKAGE, value)) return [];
    return listed(`./${file}`, base, {
      size: sizeOf(String(value.size)),
      hash: hashOf('sha256', value.sha256 ?? ''),
      series: value.name,
      fields: UNCODED,
    });
  });
}

import * as v from 'valibot';
import { jsonParser } from './json.ts';
import { hashOf, type IndexParser, listed, sizeOf, UNCODED } from './listing.ts';

const PACKAGE = v.object({ name: v.string(), size: v.nullish(v.number()), sha256: v.nullish(v.string()) });
const FILE = /^[\w.+!-]+\.(?:conda|tar\.bz2)$/;

/** Finds the packages in `repodata.json`. */
export function repodataParser(url: string): IndexParser {
  let base = url;
  // Select with wildcards, because a JSON path cannot spell the key `packages.conda`.
  return jsonParser(['$.*.*', '$.v3.*.*'], (value, [section, name, stem]) => {
    if (section === 'info' && name === 'base_url' && typeof value === 'string')
      base = URL.parse(value.replace(/\/?$/, '/'), url)?.href ?? url;
    const isPackage = section === 'packages' || section === 'packages.conda' || stem !== undefined;
    // Below `v3`, packages are grouped by their extension, which their keys lack (CEP 48).
    const file = stem === undefined ? name : `${stem}.${name}`;
    if (!isPackage || !FILE.test(String(file)) || !v.is(PACKAGE, value)) return [];
    return listed(`./${file}`, base, {
      size: sizeOf(String(value.size)),
      hash: hashOf('sha256', value.sha256 ?? ''),
      series: value.name,
      fields: UNCODED,
    });
  });
}

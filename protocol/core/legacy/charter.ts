import * as v from 'valibot';

/**
 * Charters of formats 1 to 3. Their signed bytes stay valid, so only the decoded fields are converted. The schema of
 * format 4 then checks the result.
 */

/** Position of the sites in the document, in all formats. */
const SITES = 12;
const list = v.array(v.unknown());

/** Returns the fields of a site as format 4 has them. Keys that a format lacks get their defaults. */
function upgradeSite(format: number, site: readonly unknown[]): unknown[] {
  const fields = [...site];
  // `originPrice`
  if (format === 1) fields.push(null);
  // `prefetch` was added to format 2 without a new number.
  if (format <= 2 && fields.length === 13) fields.splice(8, 0, 1);
  // `verify`
  if (format <= 2) fields.splice(7, 0, null);
  // Access keys were `[id, secret]` until format 3 got public keys, also without a new number.
  const keys = fields[13];
  if (v.is(list, keys)) {
    fields[13] = keys.map((key) => (v.is(list, key) && key.length === 2 ? [key[0], false, key[1]] : key));
  }
  // `httpsRedirect`
  return [...fields, null];
}

/** Converts the fields of a document to format 4. Leaves those of other formats, and malformed ones, unchanged. */
export function upgradeCharter(document: unknown[]): unknown {
  const [format] = document;
  const sites = document[SITES];
  if ((format !== 1 && format !== 2 && format !== 3) || !v.is(v.array(list), sites)) return document;
  const hours = format === 1 ? [[]] : [];
  return [
    4,
    ...document.slice(1, SITES),
    sites.map((site) => upgradeSite(format, site)),
    ...document.slice(SITES + 1),
    ...hours,
  ];
}

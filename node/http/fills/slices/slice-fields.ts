import { type Fields, firstOf } from '../../semantics/fields.ts';

/** Fields that only the head keeps. */
const OF_HEAD =
  /^(?:content-.*|(?:repr-)?digest|accept-ranges|last-modified|vary|no-vary-search|set-cookie|link|presage-after-404)$/;

/** Returns the fields of a slice, given those of a response with any part of its file. */
export function sliceFields(fields: Fields): Fields {
  const headers = fields.filter(([name]) => !OF_HEAD.test(name));
  // The key names the version, so any constant is a strong validator. Older PoPs store no slice without one.
  if (firstOf(headers, 'etag') === undefined) headers.push(['etag', '"slice"']);
  return headers;
}

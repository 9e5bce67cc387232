import { type Fields, linesOf } from './fields.ts';

/** Maximum number of surrogate keys per response. */
const TAGS_MAX = 64;
/** Maximum length of a surrogate key, characters. */
const TAG_LENGTH_MAX = 128;
/** Headers in which plugins for Varnish send surrogate keys, separated by spaces or commas. */
const PLUGIN_HEADERS = ['xkey', 'cache-tags', 'purge-cache-tags', 'x-cache-tags', 'x-magento-tags'];

/**
 * Returns the keys by which a response can be purged, from Surrogate-Key (space-separated) and Cache-Tag
 * (comma-separated). Ignores keys beyond the limits.
 */
export function surrogateKeysOf(headers: Fields): string[] {
  const tags = new Set<string>();
  const take = (text: string) => {
    if (text !== '' && text.length <= TAG_LENGTH_MAX && tags.size < TAGS_MAX) tags.add(text);
  };
  for (const line of linesOf(headers, 'surrogate-key')) for (const tag of line.split(/\s+/)) take(tag);
  for (const line of linesOf(headers, 'cache-tag')) for (const tag of line.split(',')) take(tag.trim());
  for (const name of PLUGIN_HEADERS)
    for (const line of linesOf(headers, name)) for (const tag of line.split(/[ \t,]/)) take(tag);
  return [...tags];
}

import { isUtf8 } from 'node:buffer';
import { type Fields, linesOf } from './fields.ts';

/** Headers in which plugins for Varnish send surrogate keys, separated by spaces or commas. */
const PLUGIN_HEADERS = ['xkey', 'cache-tags', 'purge-cache-tags', 'x-cache-tags', 'x-magento-tags'];
/** All headers with surrogate keys. */
export const SURROGATE_KEY_FIELDS: readonly string[] = ['surrogate-key', 'cache-tag', ...PLUGIN_HEADERS];

/** Returns all keys by which a response can be purged, from Surrogate-Key, Cache-Tag and `PLUGIN_HEADERS`. */
export function surrogateKeysOf(headers: Fields): string[] {
  if (!headers.some((field) => SURROGATE_KEY_FIELDS.includes(field[0]))) return [];
  const keys = [
    ...linesOf(headers, 'surrogate-key').flatMap(words),
    ...linesOf(headers, 'cache-tag').flatMap(phrases),
    ...PLUGIN_HEADERS.flatMap((name) => linesOf(headers, name)).flatMap(words),
  ];
  return [...new Set(keys.map(decoded))];
}

/** Returns the keys that an operator's text names. `a b` is two keys of Surrogate-Key, or one of Cache-Tag. */
export const surrogateKeysIn = (text: string): string[] => [...new Set([...words(text), ...phrases(text)])];

// `\s` and `trim` would also match the byte A0, which is part of many characters in UTF-8.
const words = (line: string): string[] => line.match(/[^, \t\r\n]+/g) ?? [];
const phrases = (line: string): string[] => line.match(/[^, \t\r\n](?:[^,\r\n]*[^, \t\r\n])?/g) ?? [];

/** Field values have one character per byte. Reads them as UTF-8 if possible, otherwise as Latin-1. */
function decoded(key: string): string {
  const bytes = Buffer.from(key, 'latin1');
  return isUtf8(bytes) ? bytes.toString() : key;
}

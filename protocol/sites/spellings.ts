import { hasOneReading, readingsOf } from './readings.ts';

/** Escapes of punctuation, except for `%`, `?` and `#`, which would change how the rest of a key is read. */
const ESCAPED = /%(?:2[1246-9A-CF]|3[A-E]|40|5[BDE]|60|7[B-D])/g;
const DISALLOWED = /["<>^`{|}[\]]/g;
const RESERVED = /["<>^`{|}[\]!$&'()*+,:;=@]/g;
/** The scope of an npm package, with the slash that clients encode. */
const SCOPE = /(\/(?:@|%40)[^/]+)\//;

/** Percent-encodes one byte. */
export const percentEncoded = (char: string): string =>
  `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`;

function split(text: string): [path: string, rest: string] {
  const end = text.search(/[?#]/);
  return end < 0 ? [text, ''] : [text.slice(0, end), text.slice(end)];
}

/**
 * Decodes the punctuation in the path of a key or prefix. `/@s%2Fn` and `/%40s/n` have keys of their own, because an
 * origin may tell them apart. Most origins do not, so purges compare keys in this spelling too.
 */
export function plainSpelling<Key extends string>(key: Key): Key {
  if (!key.includes('%')) return key;
  const [path, rest] = split(key);
  return (path.replace(ESCAPED, decodeURIComponent) + rest) as Key;
}

/** Returns the plain spelling of a key, and of each of its readings. A purge matches a key if they have one in common. */
export function purgedSpellings<Key extends string>(key: Key): Key[] {
  if (hasOneReading(key)) return [plainSpelling(key)];
  const [path, rest] = split(key);
  return [...new Set([path, ...readingsOf(path)].map((one) => plainSpelling(one + rest) as Key))];
}

/** Like `purgedSpellings`, for a prefix. One that ends within a parameter keeps it, or /a;b would purge /about. */
export const purgedPrefixes = (prefix: string): string[] =>
  purgedSpellings(`${prefix}!`).flatMap((one) => (one.endsWith('!') ? one.slice(0, -1) : []));

/** Returns a canonical path and query in the spellings that clients usually send, starting with the given one. */
export function usualSpellings(target: string): string[] {
  const [path, query] = split(plainSpelling(target));
  const paths = [path, path.replace(DISALLOWED, percentEncoded), path.replace(RESERVED, percentEncoded)];
  const all = paths.flatMap((one) => [one + query, one.replace(SCOPE, '$1%2F') + query]);
  return [...new Set([target, ...all])];
}

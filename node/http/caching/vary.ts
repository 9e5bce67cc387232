import { type Fields, linesOf, membersOf } from './fields.ts';

/** Content codings that the edge requests from origins. */
const ENCODINGS = ['br', 'gzip'] as const;
/** Accept-Encoding for fetches without a client. It selects the variant that current browsers use. */
export const COMMON_ENCODINGS: string = ENCODINGS.join(', ');

/** Returns all values of a request header. `name` must be in lower case. */
export type RequestLines = (name: string) => readonly string[];

/** Returns the distinct names in Vary, sorted and in lower case, or `*` if Vary contains it. */
export function varyNames(headers: Fields): readonly string[] | '*' {
  const lines = linesOf(headers, 'vary');
  if (lines.length === 0) return [];
  const names = membersOf(lines).map((name) => name.toLowerCase());
  return names.includes('*') ? '*' : [...new Set(names)].sort();
}

/**
 * Returns the variant key of a request: each name from Vary with the request's canonical value, or `-` if the header is
 * absent. The key is empty without Vary.
 */
export function variantOf(names: readonly string[], request: RequestLines): string {
  let variant = '';
  for (const name of names) {
    const lines = request(name);
    variant +=
      lines.length === 0 && name !== 'accept-encoding'
        ? `${name}\n-\n`
        : `${name}\n=${canonicalValue(name, lines)}\n`;
  }
  return variant;
}

/**
 * Reduces Accept-Encoding to the members of `ENCODINGS` that the client accepts; empty if it accepts none. Otherwise,
 * each of the many spellings of this header would be a separate variant, and mirrored replicas would rarely match.
 */
export function canonicalEncodings(lines: readonly string[]): string {
  const members = membersOf(lines).map(weighted);
  return ENCODINGS.filter((coding) =>
    members.some(({ value, weight }) => value === coding && weight > 0),
  ).join(', ');
}

/** Returns the language with the highest weight, in lower case; `undefined` for a tie or a wildcard. */
export function preferredLanguage(lines: readonly string[]): string | undefined {
  const [first, second] = membersOf(lines)
    .map(weighted)
    .sort((a, b) => b.weight - a.weight);
  const clear = first && first.weight > 0 && first.weight > (second?.weight ?? 0) && first.value !== '*';
  return clear ? first.value : undefined;
}

/**
 * Whether a proxied response uses a content coding that is missing from its variant key. Other clients with the same
 * key might not accept that coding.
 */
export function hasUnkeyedCoding(headers: Fields, lines: RequestLines): boolean {
  const accepted = membersOf([canonicalEncodings(lines('accept-encoding'))]);
  return membersOf(linesOf(headers, 'content-encoding')).some(
    (coding) => coding.toLowerCase() !== 'identity' && !accepted.includes(coding.toLowerCase()),
  );
}

/**
 * Combines lines and removes white space around commas (RFC 9111 §4.1). For languages and charsets, also normalizes
 * case, order and default weights.
 */
function canonicalValue(name: string, lines: readonly string[]): string {
  if (name === 'accept-encoding') return canonicalEncodings(lines);
  const members = membersOf(lines);
  if (name !== 'accept-language' && name !== 'accept-charset') return members.join(',');
  return members
    .map(weighted)
    .sort((a, b) => b.weight - a.weight || (a.value < b.value ? -1 : a.value > b.value ? 1 : 0))
    .map(({ value, weight }) => (weight === 1 ? value : `${value};q=${weight}`))
    .join(',');
}

function weighted(member: string): { value: string; weight: number } {
  const [value = '', ...parameters] = member.toLowerCase().split(';');
  const quality = parameters.map((text) => text.trim()).find((text) => text.startsWith('q='));
  const weight = quality === undefined ? 1 : Number(quality.slice(2));
  return { value: value.trim(), weight: Number.isFinite(weight) ? weight : 1 };
}

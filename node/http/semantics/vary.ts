import { memoized } from '../../../protocol/core/memoized.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { codingOf, type Fields, linesOf, membersOf } from './fields.ts';

/** Content codings that the edge requests from origins. */
const ENCODINGS = ['br', 'gzip'] as const;
/** Accept-Encoding for fetches without a client. It selects the variant that current browsers use. */
export const COMMON_ENCODINGS: string = ENCODINGS.join(', ');

/** Maximum length of a variant key, characters. Clients control its content. */
export const VARIANT_LENGTH_MAX = 1024;
/** Maximum number of members of a header that are weighted and sorted. */
const MEMBERS_MAX = 32;
const MANIFEST_TYPE = /^application\/vnd\.(?:docker|oci)\./;
/** The header that tells the origin the scheme. All responses vary by it, because origins rarely name it in Vary. */
export const SCHEME_FIELD = 'x-forwarded-proto';
export const HTTPS_VARIANT = `${SCHEME_FIELD}\n=https\n`;

/** Canonical header values by request and name, so that the number of stored variants does not multiply the work. */
const canonicalValues = new WeakMap<RequestLines, Map<string, string>>();

/** Returns all values of a request header. `name` must be in lower case. */
export type RequestLines = (name: string) => readonly string[];

const replaced = new WeakMap<RequestLines, Map<string, RequestLines>>();

/** Replaces a header. Returns the same function for the same arguments, because the parts of variant keys are remembered by it. */
export const withLine = (lines: RequestLines, name: string, value: string): RequestLines =>
  replaced
    .getOrInsertComputed(lines, () => new Map())
    .getOrInsertComputed(
      `${name}: ${value}`,
      () => (asked: string) => (asked === name ? [value] : lines(asked)),
    );

/** Returns the distinct names in Vary, sorted and in lower case, or `*` if Vary contains it. */
export function varyNames(headers: Fields): readonly string[] | '*' {
  const lines = linesOf(headers, 'vary');
  if (lines.length === 0) return [];
  const names = membersOf(lines).map((name) => name.toLowerCase());
  return names.includes('*') ? '*' : [...new Set(names)].sort();
}

/**
 * Returns the variant key of a request: each name from Vary with the request's canonical value, or `-` if the header is
 * absent. The key is empty for plain HTTP without Vary.
 */
export function variantOf(names: readonly string[], request: RequestLines): string {
  let variant = request(SCHEME_FIELD)[0] === 'https' ? HTTPS_VARIANT : '';
  for (const name of names) variant += memoizedPart(name, request);
  return variant;
}

function memoizedPart(name: string, request: RequestLines): string {
  const known = canonicalValues.get(request) ?? new Map<string, string>();
  if (known.size === 0) canonicalValues.set(request, known);
  const part = known.getOrInsertComputed(name, () => variantPart(name, request(name)));
  return part;
}

const variantPart = (name: string, lines: readonly string[]): string =>
  lines.length === 0 && name !== 'accept-encoding'
    ? `${name}\n-\n`
    : `${name}\n=${canonicalValue(name, lines)}\n`;

export const isHttpsVariant = (variant: string): boolean => variant.startsWith(HTTPS_VARIANT);

/** Returns the members of a request header, or `undefined` if it is too long to be parsed. */
function fewMembersOf(lines: readonly string[]): string[] | undefined {
  if (totalLength(lines) > VARIANT_LENGTH_MAX) return undefined;
  const members = membersOf(lines);
  return members.length > MEMBERS_MAX ? undefined : members;
}

/**
 * Reduces Accept-Encoding to the members of `ENCODINGS` that the client accepts; empty if it accepts none. Otherwise,
 * each of the many spellings of this header would be a separate variant, and proactive replicas would rarely match.
 */
export const canonicalEncodings = (lines: readonly string[]): string =>
  lines.length > 1 ? acceptedEncodings(lines) : encodingsIn(lines[0] ?? '');

const encodingsIn = memoized((line) => acceptedEncodings([line]));

function acceptedEncodings(lines: readonly string[]): string {
  const members = (fewMembersOf(lines) ?? []).map(weighted);
  return ENCODINGS.filter((coding) =>
    members.some(({ value, weight }) => value === coding && weight > 0),
  ).join(', ');
}

/** Returns the one of `offered` with the highest weight in Accept-Encoding. The first wins a tie. */
export function preferredCoding<Coding extends string>(
  lines: readonly string[],
  offered: readonly Coding[],
): Coding | undefined {
  const members = (fewMembersOf(lines) ?? []).map(weighted);
  // A wildcard does not count, because some clients send it without being able to decode anything.
  const weightOf = (coding: string) => members.find(({ value }) => value === coding)?.weight ?? 0;
  const [best] = offered.toSorted((a, b) => weightOf(b) - weightOf(a));
  return best && weightOf(best) > 0 && weightOf(best) >= weightOf('identity') ? best : undefined;
}

/**
 * Whether a response uses a content coding that is missing from the variant key of a request. Other clients with the
 * same key might not accept that coding.
 */
export function hasUnkeyedCoding(headers: Fields, lines: RequestLines): boolean {
  const coding = codingOf(headers);
  if (coding === 'identity') return false;
  const isKnown = ENCODINGS.some((known) => known === coding);
  return !isKnown || !memoizedPart('accept-encoding', lines).includes(coding);
}

/**
 * Combines lines and removes white space around commas (RFC 9111 §4.1). For languages and charsets, also normalizes
 * case, order and default weights. Members of equal weight keep their order, because origins take the first.
 */
function canonicalValue(name: string, lines: readonly string[]): string {
  if (name === 'accept-encoding') return canonicalEncodings(lines);
  const members = fewMembersOf(lines);
  if (!members) return lines.join(',');
  // Sort only manifest types, which Docker lists in random order. Other servers may prefer the first type.
  if (name === 'accept' && members.some((type) => MANIFEST_TYPE.test(type))) return members.sort().join(',');
  if (name !== 'accept-language' && name !== 'accept-charset') return members.join(',');
  return members
    .map(weighted)
    .sort((a, b) => b.weight - a.weight)
    .map(({ value, weight }) => (weight === 1 ? value : `${value};q=${weight}`))
    .join(',');
}

function weighted(member: string): { value: string; weight: number } {
  const [value = '', ...parameters] = member.toLowerCase().split(';');
  const quality = parameters.map((text) => text.trim()).find((text) => text.startsWith('q='));
  const weight = quality === undefined ? 1 : Number(quality.slice(2));
  return { value: value.trim(), weight: Number.isFinite(weight) ? weight : 1 };
}

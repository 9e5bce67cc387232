import { createHmac, hash } from 'node:crypto';
import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { particularPart } from '../../../protocol/core/replica.ts';
import { codingOf, type Fields, firstOf, linesOf } from './fields.ts';
import { isOtherForm, isSelectedForm } from './page-forms.ts';
import { CREDENTIALS } from './request-fields.ts';
import { hasUnkeyedCoding, type RequestLines, SCHEME_FIELD, variantOf, varyNames } from './vary.ts';

// Variants beyond Vary. Origins often use a request header without naming it in Vary. A cache that forwards such a
// header and leaves it out of the key leaks data or can be poisoned. A cache that drops the header breaks the
// application.
//
// Presage forwards it, and adds it to the variant. A header is *unknown* unless `request-fields.ts` lists it. The
// response to `X-Api-Key: a` is stored as a *particular* variant, which only requests with the same unknown headers
// select. A request without any fills the *common* variant.
//
// - A particular variant never leaves its PoP, and its key has only a keyed hash of the values. That also holds if Vary
//   names the header, or Cookie or Authorization.
// - A common success also serves requests with unknown headers. A common error or redirect does not.
// - A 401, 403, 404 or temporary redirect is not served to a client with unkeyed cookies or Authorization.
// - Only a request without the headers can show that they do not matter (`fills/common-variants.ts`).

/**
 * Names under which `RequestLines` returns facts about a request. No header has such a name.
 * - `unknown`: `name: value` for each forwarded header that is not known to be harmless, and for an unusual target
 * - `spelling`: the target, if it is a usual spelling of the key but not the canonical one
 * - `crossOrigin`: the value of Origin, unless it is that of the requested URL
 * - `presetCookies`: the cookies that a preset removes, unless they are known to be for analytics
 * - `token`: the value of Authorization, unless the origin authorizes each reader
 * - `secret`: the key for hashes of personal values
 */
export const FACTS = {
  token: ':token',
  secret: ':secret',
  unknown: ':unknown',
  spelling: ':spelling',
  crossOrigin: ':cross-origin',
  presetCookies: ':preset-cookies',
} as const;

/** The headers by which Next.js selects a form of a page. They identify no client. */
const ROUTING = /^(?:rsc|next-url|next-router-[a-z-]+): /;
/** Statuses with which an origin refuses anonymous clients, or hides a resource from them. */
const TURNING_AWAY = new Set([302, 303, 307, 401, 403, 404]);

/** Whether a client has cookies that select no variant under these names in Vary, and that the operator has not dismissed. */
export const hasPersonalCookies = (lines: RequestLines, names: readonly string[]): boolean =>
  (!names.includes('cookie') && lines('cookie').length > 0) || lines(FACTS.presetCookies).length > 0;

/** The head of a complete response. */
export interface ResponseHead {
  readonly status: number;
  readonly headers: Fields;
}

/** Marks a response that a later origin has sent after an earlier one's 404 (`origins/search.ts`). */
export const AFTER_404_FIELD = 'presage-after-404';

/** Returns the status that decides who may share a response. A 404 before it may have hidden another file from its client. */
export const sharingStatusOf = ({ status, headers }: ResponseHead): number =>
  firstOf(headers, AFTER_404_FIELD) === undefined ? status : 404;

/** Returns the head of a 206 or 304 as that of the whole response. */
export const asWhole = ({ status, headers }: ResponseHead): ResponseHead => ({
  status: status === 206 || status === 304 ? 200 : status,
  headers,
});

/**
 * Returns the variant under which the response to a request is stored. If parts of the request that Vary does not name
 * may have changed the response, the variant is particular to them: an API key gets its own data, and an attacker
 * poisons only their own response.
 */
export function variantFor(
  lines: RequestLines,
  response: ResponseHead,
  names = keyedNames(response),
): string {
  const mismatches = mismatchesOf(lines, response, names);
  const personal = personalOf(lines, names);
  if (personal.length === 0)
    return (
      variantOf(names, lines) +
      (mismatches.length === 0 ? '' : hashedOnce(lines, mismatches, () => particularPartOf(mismatches)))
    );
  const hidden = personal.map(nameOf);
  const unkeyed = personal.filter((line) => !names.includes(nameOf(line)));
  const values = [variantOf(names, lines), ...unkeyed, ...lines(FACTS.token), ...mismatches];
  // Use an HMAC, or a reader of the disk could try passwords against the hash.
  const particular = hashedOnce(lines, values, () =>
    particularPart(
      createHmac('sha256', lines(FACTS.secret).join())
        .update(values.toSorted().join('\n'))
        .digest('hex')
        .slice(0, 32),
    ),
  );
  return (
    variantOf(
      names.filter((name) => !hidden.includes(name)),
      lines,
    ) + particular
  );
}

const lastHashes = new WeakMap<
  RequestLines,
  { readonly values: readonly string[]; readonly hashed: string }
>();

/** Reuses the last hash of a request for the same values. Otherwise, each stored variant would hash its headers again. */
function hashedOnce(lines: RequestLines, values: readonly string[], compute: () => string): string {
  const last = lastHashes.get(lines);
  if (last?.values.length === values.length && values.every((value, at) => value === last.values[at]))
    return last.hashed;
  const hashed = compute();
  lastHashes.set(lines, { values, hashed });
  return hashed;
}

/** Returns `name: value` for the headers that make the response to a request that of one person. */
export function personalOf(lines: RequestLines, keyed: readonly string[]): readonly string[] {
  const unknown = lines(FACTS.unknown).filter(
    (line) => !(ROUTING.test(line) && keyed.includes(nameOf(line))),
  );
  const credentials = keyed.filter((name) => CREDENTIALS.has(name) && lines(name).length > 0);
  return [...unknown, ...credentials.map((name) => `${name}: ${lines(name).join('; ')}`)];
}

/**
 * Whether a response may be served to a request that selects its variant. A common success also matches requests with
 * unknown headers. An error or a redirect may be due to their absence.
 */
export function mayServe(
  lines: RequestLines,
  response: ResponseHead,
  names: readonly string[],
  isParticular: boolean,
): boolean {
  const status = sharingStatusOf(response);
  if (TURNING_AWAY.has(status)) {
    // The variant of one person also depends on that person's headers and token.
    const personal = isParticular ? personalOf(lines, names).map(nameOf) : [];
    const keyed = personal.length > 0 ? [...names, ...personal, 'authorization'] : names;
    if (hasPersonalCookies(lines, keyed)) return false;
    if (!keyed.includes('authorization') && lines('authorization').length > 0) return false;
  }
  // The origin's `Vary: Cookie` takes precedence over a preset.
  if (names.includes('cookie') && lines(FACTS.presetCookies).length > 0) return false;
  if (isParticular) return true;
  if (status >= 300 && unknownOf(lines, names).length > 0) return false;
  return mismatchesOf(lines, response, names).length === 0;
}

/** Returns a text that is equal for requests with the same unknown parts, and empty for those without any. */
export const unknownPartOf = (lines: RequestLines): string => particularPartOf(lines(FACTS.unknown));

/** Like `unknownPartOf`, without the headers that Vary of a response names. */
export const unkeyedPartOf = (lines: RequestLines, response: Pick<ResponseHead, 'headers'>): string =>
  particularPartOf(unknownOf(lines, keyedNames(response)));

/** Returns the names of the unknown request headers that Vary of a response does not name. */
export const unkeyedNames = (lines: RequestLines, response: Pick<ResponseHead, 'headers'>): string[] =>
  lines(FACTS.unknown).length === 0 ? [] : unknownOf(lines, keyedNames(response)).map(nameOf);

/** Returns the value of `FACTS.crossOrigin`. Browsers apply CORS only to requests for another origin. */
export function crossOriginOf(lines: RequestLines, host: string): readonly string[] {
  const origins = lines('origin');
  return origins.length === 1 && origins[0] === `${lines(SCHEME_FIELD)[0]}://${host}` ? [] : origins;
}

/**
 * Adds the names to Vary that origins often forget: Accept-Encoding if the response or another variant is compressed,
 * Accept if it is a page as data, and Origin if it repeats that for CORS.
 * A value that the `stored` response has for all clients is a constant.
 */
export function withImpliedVary(
  response: Fields,
  request: Fields,
  stored: Fields = [],
  hasCodedVariant = false,
): Fields {
  const names = keyedNames({ headers: response });
  const allowed = unkeyedCorsOrigin(response);
  const repeatsOrigin =
    allowed !== undefined &&
    allowed !== unkeyedCorsOrigin(stored) &&
    linesOf(request, 'origin').some((origin) => allowed.includes(origin));
  const isCoded = hasCodedVariant || codingOf(response) !== 'identity';
  const implied = [
    ...(isCoded && !names.includes('accept-encoding') ? ['Accept-Encoding'] : []),
    ...(isSelectedForm(response, firstOf(request, 'accept')) && !names.includes('accept') ? ['Accept'] : []),
    ...(repeatsOrigin ? ['Origin'] : []),
  ];
  return implied.length === 0 ? response : [...response, ['vary', implied.join(', ')]];
}

/** Adds the headers that `key` of a rule names to Vary. */
export function withRuledVary({ status, headers }: ResponseHead, key: Settings['key']): Fields {
  // Add nothing to a 304 without Vary, so that the stored Vary, which may name more, stays.
  if (!key || (status === 304 && firstOf(headers, 'vary') === undefined)) return headers;
  const stated = keyedNames({ headers });
  const names = [...(key.headers ?? []), ...(key.cookies?.length ? ['cookie'] : [])];
  const missing = names.filter((name) => !stated.includes(name));
  return missing.length === 0 ? headers : [...headers, ['vary', missing.join(', ')]];
}

function unkeyedCorsOrigin(headers: Fields): string | undefined {
  const allowed = firstOf(headers, 'access-control-allow-origin');
  return allowed === undefined || keyedNames({ headers }).includes('origin') ? undefined : allowed;
}

/** Returns the names in Vary. */
export function keyedNames({ headers }: Pick<ResponseHead, 'headers'>): readonly string[] {
  const names = varyNames(headers);
  return names === '*' ? [] : names;
}

/** Returns the name in a line of `FACTS.unknown`. */
export const nameOf = (line: string): string => line.slice(0, line.indexOf(': '));

const unknownOf = (lines: RequestLines, keyed: readonly string[]): readonly string[] =>
  lines(FACTS.unknown).filter((line) => !keyed.includes(nameOf(line)));

/** Returns the parts of a request for which a response would be wrong, unless it was fetched with them. */
function mismatchesOf(
  lines: RequestLines,
  { status, headers }: ResponseHead,
  keyed: readonly string[],
): string[] {
  // Tie a redirect or error to the request's spelling of the URL, because an origin may redirect to its own.
  const mismatches = status >= 300 ? [...lines(FACTS.spelling)] : [];
  for (const origin of keyed.includes('origin') ? [] : lines(FACTS.crossOrigin)) {
    // Missing CORS headers are a mismatch too. Many origins, such as S3, send them only to requests with Origin.
    const allowed = firstOf(headers, 'access-control-allow-origin');
    if (allowed !== '*' && allowed !== origin) mismatches.push(`origin: ${origin}`);
  }
  if (hasUnkeyedCoding(headers, lines)) mismatches.push(`accept-encoding: ${lines('accept-encoding')}`);
  if (status === 200 && !keyed.includes('accept') && isOtherForm(headers, lines('accept')[0]))
    mismatches.push(`accept: ${lines('accept')}`);
  return mismatches;
}

/** The hash keeps credentials off the disk. */
const particularPartOf = (parts: readonly string[]): string =>
  parts.length === 0 ? '' : particularPart(hash('sha256', parts.toSorted().join('\n')).slice(0, 32));

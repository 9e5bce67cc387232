import { hash } from 'node:crypto';
import { coded } from '../../../protocol/core/errors.ts';
import { matchesMarker } from '../../../protocol/core/fingerprint.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import type { Discarded, Stripped } from '../../../protocol/replication/parent-messages.ts';
import { hasFileTrait } from '../../../protocol/sites/file-types.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import { mayBeLink } from '../../../protocol/sites/url-tokens.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { isFromPreset } from '../cache/stored-response.ts';
import { WholeBody } from '../messages/origin-body.ts';
import { discard } from '../origins/bodies.ts';
import type { OriginResponse } from '../origins/origin.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import { firstOf, withoutFields } from '../semantics/fields.ts';
import { statedRangeIn } from '../semantics/ranges.ts';
import { sharingStatusOf } from '../semantics/variants.ts';

// A request that has lost its cookies may get a login form in place of its file. So its client gets that response only if
// any client could have got it as a hit, and if it equals what the marker expects (`misses/markers.ts`). Otherwise the
// response is discarded before it is stored, here or at a parent, and the request follows as it came.

/** Size up to which a body without Content-Length or ETag is read before it is compared, bytes. Others need a validator. */
export const MEASURED_MAX = 2 * 1024 * 1024;
/** Statuses that result from the conditions or the range of a request. */
const NARROWED = new Set([304, 412, 416]);

/** Returns the response to a stripped request, if its client may get it. Throws `ORIGIN_*` if its body fails. */
export async function validated(
  context: EdgeContext,
  resolved: Resolved,
  { isPersonal, expected }: Stripped,
  received: OriginResponse,
): Promise<OriginResponse | Discarded> {
  const { status, headers } = received;
  const policy = context.policyOfWhole(resolved, received);
  const startsSession =
    firstOf(headers, 'set-cookie') !== undefined &&
    !resolved.effectiveRules.settings.ignore?.includes('set-cookie');
  const cookiesMatter = isPersonal && (policy.names.includes('cookie') || needsCookies(resolved, policy));
  const isUsable = sharingStatusOf(received) < 300 && !policy.refusal && !startsSession && !cookiesMatter;
  const response = isUsable && expected ? await measured(received, expected.length) : received;
  if (isUsable && response && (!expected || matches(expected.fingerprint, response)))
    return { ...response, headers: withoutFields(headers, 'set-cookie') };
  discard(received);
  if (isUsable) return 'different';
  return NARROWED.has(status) || isDistress(status) ? 'inconclusive' : 'refused';
}

/** A link may work only once, so the setting leaves out a signed one. That of a preset leaves out any URL that may be one, and pictures. */
export function stripsCookies({ site, effectiveRules, signed, key }: Resolved): boolean {
  if (effectiveRules.settings.stripCookies !== true || signed) return false;
  const preset =
    isFromPreset(site, effectiveRules, 'stripCookies') && presetOf(site, effectiveRules.settings);
  const file = fileKeyOf(key);
  return !preset || !(hasFileTrait(file, 'image') || mayBeLink(file, preset));
}

/** Whether each use of a response goes to the origin, which then expects to see who asks. Only the operator can waive that. */
const needsCookies = (
  resolved: Resolved,
  { lifetimeMs, limits }: Pick<CachePolicy, 'lifetimeMs' | 'limits'>,
): boolean => lifetimeMs === 0 && limits.whileRevalidate === 0 && !stripsCookies(resolved);

/** Returns the size of the whole body, if it is known before that is read. */
export const lengthOf = (response: OriginResponse): number | undefined =>
  response.status === 206 ? statedRangeIn(response)?.size : (response.length ?? response.body.whole?.length);

/** Whether the head of a response lacks its length or its ETag, and a body of this length makes up for that. */
export const needsBody = ({ status, headers, length }: OriginResponse, expected: number): boolean =>
  status !== 206 &&
  (length === undefined || (firstOf(headers, 'etag') === undefined && expected <= MEASURED_MAX));

export const hashOfWhole = ({ status, headers, body }: OriginResponse): string | undefined =>
  body.whole && status !== 206 && firstOf(headers, 'etag') === undefined
    ? hash('sha256', body.whole)
    : undefined;

const matches = (fingerprint: string, response: OriginResponse): boolean =>
  matchesMarker(fingerprint, { ...response, length: lengthOf(response) }, hashOfWhole(response));

/** Reads the body of a response if its comparison needs that. Returns `undefined` as soon as it exceeds the `expected` length. */
async function measured(response: OriginResponse, expected: number): Promise<OriginResponse | undefined> {
  if (!needsBody(response, expected) || expected > MEASURED_MAX) return response;
  const pieces: Buffer[] = [];
  let length = 0;
  try {
    for await (const piece of response.body) {
      pieces.push(piece);
      length += piece.length;
      if (length > expected) return undefined;
    }
  } catch (error) {
    throw coded(error, 'ORIGIN_UNREACHABLE');
  }
  return { ...response, length, body: new WholeBody(Buffer.concat(pieces)) };
}

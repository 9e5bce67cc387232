import type { Site } from '../../../protocol/charter/charter.ts';
import type { Replica } from '../../../protocol/replica.ts';
import { hostName, isSigned } from '../../../protocol/sites/key.ts';
import { OWN_NETWORK } from '../origins/origin.ts';
import { Directives } from '../semantics/directives.ts';
import { type Fields, linesOf } from '../semantics/fields.ts';
import { crossOriginOf, FACTS } from '../semantics/variants.ts';
import { COMMON_ENCODINGS, type RequestLines, SCHEME_FIELD } from '../semantics/vary.ts';
import type { FillRequest } from './fill.ts';

/** Fields for content negotiation that select the variant for current browsers. */
export const commonFields = (isHttps: boolean): Fields => [
  [SCHEME_FIELD, isHttps ? 'https' : 'http'],
  ['accept', '*/*'],
  ['accept-encoding', COMMON_ENCODINGS],
];
/** Fields by which an origin can tell the requests that no client has sent. */
const USER_AGENT = ['user-agent', 'Presage'] as const;
const PURPOSE = ['sec-purpose', 'prefetch'] as const;
/** One field of a variant key that may be sent without a client, because it identifies none. */
const NEGOTIATED = /(accept|accept-encoding|accept-language|origin|x-forwarded-proto)\n(?:-|=([ -~]*))\n/gy;

/** Returns request fields that select a variant, or `undefined` if it depends on a field such as Cookie. */
export function fieldsSelecting(variant: string): Fields | undefined {
  if (variant.replace(NEGOTIATED, '') !== '') return undefined;
  // Without Accept-Encoding, the origin sends a body that suits the same clients as a stored one without Vary.
  const fields = new Map(commonFields(false).filter(([name]) => name !== 'accept-encoding'));
  for (const [, name = '', value] of variant.matchAll(NEGOTIATED)) {
    if (value === undefined) fields.delete(name);
    else fields.set(name, name === 'accept-encoding' ? value || 'identity' : value);
  }
  return [...fields];
}

/** Returns the parameters that all fills without a client have in common. `isAwaited`: a client of a peer may wait. */
export function backgroundRequest(
  via: string,
  site: Site,
  { key, key16 }: Pick<Replica, 'key' | 'key16'>,
  selecting: Fields,
  isAwaited = false,
): Omit<FillRequest, 'stored' | 'source' | 'askPeers'> {
  const slash = key.indexOf('/');
  const host = key.slice(0, slash);
  const path = key.slice(slash);
  const fields: Fields = [...selecting, USER_AGENT, ...(isAwaited ? [] : [PURPOSE])];
  const lines: RequestLines = (name) =>
    name === FACTS.crossOrigin ? crossOriginOf(lines, host) : linesOf(fields, name);
  return {
    resolved: {
      site,
      host,
      name: hostName(host),
      key,
      key16,
      path,
      spelled: path,
      verbatim: path,
      hasQuery: path.includes('?'),
      signed: isSigned(key),
    },
    path,
    lines,
    headers: [...fields, ['via', via], ['x-forwarded-host', host]],
    isMadeUp: true,
    requester: { network: OWN_NETWORK },
    hasAuthorization: false,
    directives: Directives.NONE,
    staleIfError: false,
    uncollapsed: false,
  };
}

import { withVariables } from '../../../protocol/cluster/charter/variables.ts';
import { originTargetOf } from '../../../protocol/sites/effective-rules.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved, ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { OriginRequest } from '../origins/origin.ts';
import { endToEnd, type Fields, firstOf, withChanges, withoutFields } from '../semantics/fields.ts';
import { LOOP_FIELD, loopField } from '../semantics/loops.ts';
import { ADDRESS_FIELD, isDropped, NARROWING } from '../semantics/request-fields.ts';
import { canonicalEncodings, SCHEME_FIELD } from '../semantics/vary.ts';

/**
 * Returns the headers for an origin request. `whole` requests a complete, storable response: it omits conditions and
 * ranges, and normalizes Accept-Encoding unless a signature may cover it.
 */
export function forwarded(
  { options }: Pick<EdgeContext, 'options'>,
  { request, resolved, child }: ResolvedRequest & Pick<Exchange, 'child'>,
  whole: boolean,
  isNeverShared = false,
): Fields {
  const { isVerbatim } = request;
  const fields: [string, string][] = [];
  for (const field of endToEnd(request.raw)) {
    const name = field[0];
    if (isDropped(name, isVerbatim) || (whole && NARROWING.has(name))) continue;
    if (name !== 'accept-encoding' || !whole || isVerbatim) fields.push(field);
  }
  const accepted = whole && !isVerbatim ? request.lines('accept-encoding') : [];
  if (accepted.length > 0) fields.push(['accept-encoding', canonicalEncodings(accepted) || 'identity']);
  if (request.via !== undefined) fields.push(['via', request.via]);
  if (!child) fields.push(loopField(options));
  fields.push(['x-forwarded-host', resolved.host], ['x-forwarded-proto', request.secure ? 'https' : 'http']);
  for (const address of request.statedAddress(isNeverShared)) fields.push([ADDRESS_FIELD, address]);
  return fields;
}

/** Returns where a request for a resource goes, without its folder, and with `rewrite` and `requestHeaders` applied. */
export function underRules(
  { site, host, name, effectiveRules }: Resolved,
  path: string,
  headers: Fields,
): Pick<OriginRequest, 'site' | 'host' | 'settings' | 'path' | 'headers'> {
  const { settings } = effectiveRules;
  const changes =
    settings.requestHeaders &&
    withVariables(settings.requestHeaders, 'requestHeaders', (variable) =>
      variable === 'host' ? name : firstOf(headers, variable === 'scheme' ? SCHEME_FIELD : ADDRESS_FIELD),
    );
  return {
    site,
    host,
    settings,
    path: originTargetOf(effectiveRules, path),
    headers: changes ? withLoopKept(headers, changes) : headers,
  };
}

/** A rule that replaces CDN-Loop must not hide a loop. */
const withLoopKept = (headers: Fields, changes: Parameters<typeof withChanges>[1]): Fields => [
  ...withChanges(withoutFields(headers, LOOP_FIELD), changes),
  ...headers.filter(([name]) => name === LOOP_FIELD),
];

/** Returns the origin request for a client's request that is proxied, without its body. */
export function originRequest(
  context: Pick<EdgeContext, 'options'>,
  exchange: Exchange,
  isNeverShared: boolean,
): OriginRequest {
  const { request, resolved, permit } = exchange;
  const path = isNeverShared && !resolved.site.private ? resolved.verbatim : request.path;
  const ruled = underRules(resolved, path, forwarded(context, exchange, false, isNeverShared));
  return {
    site: ruled.site,
    host: ruled.host,
    settings: resolved.effectiveRules.settings,
    path: ruled.path,
    headers: ruled.headers,
    method: request.method,
    isPassed: true,
    network: permit.network,
    stopwatch: permit.stopwatch,
    signal: permit.signal,
    signIn: exchange.signIn,
    interim: exchange.interim,
  };
}

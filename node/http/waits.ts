import { NO_COOKIES, UNCHANGED } from '../../protocol/admin/advice/evidence.ts';
import type { Wait, WaitEntry, WaitLedger } from '../../protocol/admin/advice/ledger.ts';
import type { Reason } from '../../protocol/admin/advice/reasons.ts';
import { fingerprintOf } from '../../protocol/core/fingerprint.ts';
import { hash32 } from '../../protocol/core/math/rendezvous.ts';
import type { Resolved } from './admission/request.ts';
import type { EdgeContext } from './cache/context.ts';
import type { Reply, Sent } from './cache/reply.ts';
import { ruleOf } from './cache/stored-response.ts';
import { Recording } from './checks/samples.ts';
import type { OpenExchange } from './exchanges.ts';
import { cacheControlOf } from './semantics/cache-control.ts';
import { cachePolicyOf } from './semantics/cache-policy.ts';
import { type Fields, linesOf } from './semantics/fields.ts';
import { asWhole } from './semantics/variants.ts';

/** A reply, and what must be called once it has been sent. */
export interface WatchedReply {
  readonly reply: Reply;
  readonly ended?: (sent: Sent) => void;
}

/** Enters a reply in the ledger of `presage advise`, if its client has waited for the origin. */
export function withWaitRecorded(context: EdgeContext, exchange: OpenExchange, reply: Reply): WatchedReply {
  const { waits, clock } = context.deps;
  const { source, body } = reply;
  if (!waits || source.why === undefined || source.kind === 'peer' || source.kind === 'none')
    return { reply };
  const { resolved, startedAt } = exchange;
  const { compare, finish } = openWait(waits, resolved, waitOf(context, exchange, reply), clock.monotonic());
  const isConfirmed = source.kind === 'revalidated';
  if (isConfirmed) compare?.(UNCHANGED);
  const recording = compare && !isConfirmed ? new Recording(0) : undefined;
  return {
    reply: recording ? { ...reply, body: recording.tap(body) } : reply,
    ended(sent) {
      if (recording?.hash) compare?.(fingerprintOf({ status: reply.status, headers: [] }, recording.hash));
      const isFetched = source.stored === undefined && !source.isCollapsed;
      finish((sent.headAt ?? clock.monotonic()) - startedAt, isFetched ? sent.bytes : 0);
    },
  };
}

/** What the ledger needs to know about a request and its response. It can be sent to another thread. */
export interface PlainWait extends Omit<Wait, 'site' | 'key' | 'field'> {
  readonly fields: Fields;
}

type WaitContext = Pick<EdgeContext, 'options'> & { readonly deps: Pick<EdgeContext['deps'], 'demand'> };

export function waitOf(context: WaitContext, exchange: OpenExchange, reply: Reply): PlainWait {
  const { method, hasAuthorization, lines } = exchange.request;
  const cookies = lines('cookie');
  return {
    reason: reasonOf(context, exchange, reply),
    method,
    status: reply.status,
    hasAuthorization,
    cookies: cookies.length === 0 ? NO_COOKIES : hash32(cookies.join('; ')),
    isCollapsed: reply.source.isCollapsed === true,
    marker: reply.source.marker,
    userAgent: lines('user-agent')[0] ?? '',
    fields: reply.fields,
  };
}

export function openWait(
  waits: Pick<WaitLedger, 'open'>,
  { site, key }: Resolved,
  wait: PlainWait,
  now: number,
): WaitEntry {
  const { reason, method, status, hasAuthorization, cookies, isCollapsed, marker, userAgent, fields } = wait;
  const field = (name: string) => linesOf(fields, name).join('\n') || undefined;
  return waits.open(
    {
      site: site.id,
      key,
      reason,
      method,
      status,
      hasAuthorization,
      cookies,
      isCollapsed,
      marker,
      userAgent,
      field,
    },
    now,
  );
}

function reasonOf({ options, deps }: WaitContext, exchange: OpenExchange, reply: Reply): Reason {
  const { request, resolved } = exchange;
  const { fields, source } = reply;
  const { why, detail } = source;
  if (reply.status >= 400 || source.kind === 'stale') return 'error';
  if (why === 'method' || request.method === 'HEAD' || exchange.hasBody) return 'method';
  if (request.hasAuthorization && !source.isReusable) return 'authorization';
  if (why === 'bypass') return detail === 'spot-check' ? 'check' : 'bypass';
  if (why === 'request') return 'reload';
  // Blame cookies only for the second fetch of a URL, which a marker shows. The first was needed anyway.
  if (source.marker && !source.isCollapsed) return 'cookie';
  // The fill has already determined whether the response can be stored.
  if (detail === 'private' || (detail === 'no-store' && request.directives.empty)) return 'no-store';
  const usual = why === 'stale' ? 'expired' : 'first';
  const hasCookie = request.lines('cookie').length > 0;
  if (source.isReusable && !hasCookie) return usual;

  const whole = asWhole({ status: reply.status, headers: fields });
  const rule = ruleOf(resolved.site, resolved.effectiveRules, resolved.key, options.heuristic);
  const { refusal, lifetimeMs, isExplicit, names } = cachePolicyOf(whole, rule, deps.demand.now());
  const { settings, overruledBy } = resolved.effectiveRules;
  if (refusal === 'event-stream') return 'method';
  if (refusal === 'no-store' || refusal === 'private') return 'no-store';
  if (refusal === 'set-cookie') return 'set-cookie';
  if (refusal !== undefined && refusal !== 'freshness') return 'unstorable';
  // The operator wants such a response to be revalidated.
  if (lifetimeMs === 0 && settings.lifetime?.[whole.status] === 0) return usual;
  if (lifetimeMs === 0)
    return isExplicit || cacheControlOf(fields).directives.has('no-cache') ? 'no-cache' : 'no-lifetime';
  const dependsOnCookies = overruledBy !== undefined || names.includes('cookie');
  if (hasCookie && dependsOnCookies && settings.key?.cookies === undefined) return 'cookie';
  return detail === 'size' || detail === 'framing' ? 'unstorable' : usual;
}

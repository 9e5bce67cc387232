import { isDeepStrictEqual } from 'node:util';
import { sumOfEffects } from '../../../protocol/admin/canary/effect.ts';
import type { Effect, Shift } from '../../../protocol/admin/canary/reports.ts';
import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import { NO_SITE } from '../../../protocol/admin/monitoring/response-counts.ts';
import type { Treatment } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { HOPS_MAX, isUnplayable, redirected, treatmentOf } from './dry-run.ts';

const FROM_ORIGIN = "the origin's response";
const UNKNOWN = 'an unknown response, because they cannot be replayed';

/** Whether the redirects of a charter, starting with `first`, never end. */
function loops(sites: Sites, request: SampledRequest, first: Treatment): boolean {
  let [asked, { location }] = [request, first];
  for (let hops = 0; hops < HOPS_MAX; hops += 1) {
    const following = redirected(sites, asked, location);
    if (!following) return false;
    asked = following;
    ({ location } = treatmentOf(sites, asked));
  }
  return true;
}

type Change = Omit<Shift, 'site' | 'requests'>;

function changeOf(
  before: Sites,
  after: Sites,
  request: SampledRequest,
): [site: string, change?: Change | undefined] {
  const old = treatmentOf(before, request);
  if (isUnplayable(request, old)) {
    const from = request.status > 0 ? String(request.status) : FROM_ORIGIN;
    return [before.ofHost(request.host)?.id ?? NO_SITE, { kind: 'response', from, to: UNKNOWN, rule: null }];
  }
  // Clients of a private site have credentials. Those of a public one have them only if their URL is signed already.
  const hasAccess = old.site?.private !== false || /[?&]presage-signature=/.test(request.target);
  const next = treatmentOf(after, request, hasAccess);
  const site = (old.site ?? next.site)?.id ?? NO_SITE;
  const status = old.status ?? request.status;
  const from = status > 0 ? String(status) : FROM_ORIGIN;
  const rule = next.rule ?? null;
  if (loops(after, request, next) && !loops(before, request, old))
    return [site, { kind: 'loop', from, to: 'a redirect loop', rule }];
  if (next.status !== undefined) {
    if (next.status === old.status && next.location === old.location) return [site];
    const isError = next.status >= 400 && status < 400;
    const kind = isError ? 'error' : next.location === undefined ? 'response' : 'redirect';
    return [
      site,
      { kind, from, to: `${next.status}${next.status === old.status ? ' elsewhere' : ''}`, rule },
    ];
  }
  if (old.status !== undefined) return [site, { kind: 'response', from, to: FROM_ORIGIN, rule: null }];
  return [site, sourceChangeOf(old, next, request)];
}

/** Compares two treatments that both leave the response to the origin. */
function sourceChangeOf(
  old: Treatment,
  next: Treatment,
  { isCacheable }: SampledRequest,
): Change | undefined {
  const rule = next.rule ?? null;
  if (next.isBypassed && !old.isBypassed && isCacheable)
    return { kind: 'bypass', from: 'the cache', to: 'a bypass', rule };
  const [from = '', to = ''] = [old.origins?.[0], next.origins?.[0]];
  if (from !== to) return { kind: 'origin', from, to, rule: next.action ? null : rule };
  if (old.isBypassed && !next.isBypassed)
    return { kind: 'cache', from: 'a bypass', to: 'the cache', rule: null };
  if (next.isBypassed || !isCacheable || isDeepStrictEqual(old.stored, next.stored)) return undefined;
  return { kind: 'refetch', from: 'a stored response', to: 'a new one', rule: null };
}

/** Returns what would change for some requests if the sites `after` replaced those `before`. */
export function effectOf(before: Sites, after: Sites, requests: Iterable<SampledRequest>): Effect {
  const effects = Array.from(requests, (request): Effect => {
    const [site, change] = changeOf(before, after, request);
    const { weight, isCacheable } = request;
    return {
      requests: weight,
      sites: [{ site, requests: weight, cacheable: isCacheable ? weight : 0 }],
      shifts: change ? [{ site, ...change, requests: weight }] : [],
    };
  });
  return sumOfEffects(effects);
}

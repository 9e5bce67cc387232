import { isDeepStrictEqual } from 'node:util';
import { PresageError } from '../../core/errors.ts';
import type { Sites } from '../../sites/sites.ts';
import { NO_SITE } from '../monitoring/response-counts.ts';
import { type Effect, SHIFTS_MAX, type Shift } from './reports.ts';
import type { SampledRequest } from './sample.ts';
import { type ClientRequest, HOPS_MAX, redirected, type Treatment, treatmentOf } from './treatment.ts';

const FROM_ORIGIN = "the origin's response";

/** Whether the redirects of a charter, starting with `first`, never end. */
function loops(sites: Sites, request: ClientRequest, first: Treatment): boolean {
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
  const [old, next] = [treatmentOf(before, request), treatmentOf(after, request)];
  const site = (old.site ?? next.site)?.id ?? NO_SITE;
  const status = old.status ?? request.status;
  const from = status > 0 ? String(status) : FROM_ORIGIN;
  const rule = next.rule ?? null;
  if (loops(after, request, next) && !loops(before, request, old))
    return [site, { kind: 'loop', from, to: 'a redirect loop', rule }];
  if (next.site?.private && old.site?.private === false && !/[?&]presage-signature=/.test(request.target))
    return [site, { kind: status < 400 ? 'error' : 'response', from, to: '401', rule: null }];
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
  if (from !== to) return { kind: 'origin', from, to, rule: next.isBypassed ? null : rule };
  if (old.isBypassed && !next.isBypassed)
    return { kind: 'cache', from: 'a bypass', to: 'the cache', rule: null };
  if (next.isBypassed || !isCacheable || isDeepStrictEqual(old.stored, next.stored)) return undefined;
  return { kind: 'refetch', from: 'a stored response', to: 'a new one', rule: null };
}

/** Returns what would change for some requests if the sites `after` replaced those `before`. */
export function effectOf(before: Sites, after: Sites, requests: Iterable<SampledRequest>): Effect {
  const effects: Effect[] = [];
  for (const request of requests) {
    try {
      const [site, change] = changeOf(before, after, request);
      const { weight, isCacheable } = request;
      effects.push({
        requests: weight,
        sites: [{ site, requests: weight, cacheable: isCacheable ? weight : 0 }],
        shifts: change ? [{ site, ...change, requests: weight }] : [],
      });
    } catch (error) {
      // No charter serves a malformed request.
      if (!(error instanceof PresageError)) throw error;
    }
  }
  return sumOfEffects(effects);
}

export function sumOfEffects(effects: readonly Effect[]): Effect {
  const sites = new Map<string, Effect['sites'][number]>();
  const shifts = new Map<string, Shift>();
  for (const { site, requests, cacheable } of effects.flatMap((effect) => effect.sites)) {
    const sum = sites.get(site) ?? { requests: 0, cacheable: 0 };
    sites.set(site, { site, requests: sum.requests + requests, cacheable: sum.cacheable + cacheable });
  }
  for (const shift of effects.flatMap((effect) => effect.shifts)) {
    const key = [shift.site, shift.kind, shift.from, shift.to, shift.rule].join('\n');
    shifts.set(key, { ...shift, requests: (shifts.get(key)?.requests ?? 0) + shift.requests });
  }
  const share = ({ site, requests }: Shift) => requests / (sites.get(site)?.requests ?? 1);
  return {
    requests: effects.reduce((sum, { requests }) => sum + requests, 0),
    sites: [...sites.values()],
    shifts: [...shifts.values()].sort((a, b) => share(b) - share(a)),
  };
}

/** The kinds of change that can make a charter risky. */
const HARMFUL: readonly Shift['kind'][] = ['loop', 'error', 'bypass'];

/** Returns an effect that fits into a reply. Harmful changes stay first, so that 300 new origins do not hide one error. */
export function reportedEffect(effect: Effect): Effect {
  const harmful = effect.shifts.filter(({ kind }) => HARMFUL.includes(kind));
  const ranked = new Set([...harmful.filter(({ kind }) => kind === 'loop'), ...harmful, ...effect.shifts]);
  const kept = new Set([...ranked].slice(0, SHIFTS_MAX));
  return { ...effect, shifts: effect.shifts.filter((shift) => kept.has(shift)) };
}

/** Returns the share of a site's requests with one of these kinds of change. For `bypass`, of its cacheable ones. */
export function shareOf({ sites, shifts }: Effect, id: string, ...kinds: Shift['kind'][]): number {
  const site = sites.find((one) => one.site === id);
  const all = (kinds.includes('bypass') ? site?.cacheable : site?.requests) ?? 0;
  const changed = shifts.filter((shift) => shift.site === id && kinds.includes(shift.kind));
  return all > 0 ? changed.reduce((sum, { requests }) => sum + requests, 0) / all : 0;
}

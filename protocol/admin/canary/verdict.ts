import { NO_SITE } from '../monitoring/response-counts.ts';
import { shareOf } from './effect.ts';
import type { CanaryFigures, CanaryReport, Effect } from './reports.ts';

export type SiteFigures = ReadonlyMap<string, CanaryFigures>;

export const figuresOf = (value: (name: keyof CanaryFigures) => number): CanaryFigures => ({
  requests: value('requests'),
  hits: value('hits'),
  uncacheable: value('uncacheable'),
  redirects: value('redirects'),
  clientErrors: value('clientErrors'),
  serverErrors: value('serverErrors'),
});

export const sumOfFigures = (all: readonly (CanaryFigures | undefined)[]): CanaryFigures =>
  figuresOf((name) => all.reduce((sum, one) => sum + (one?.[name] ?? 0), 0));

/** Standard deviations by which a count must exceed its expectation. High, because a canary is evaluated many times. */
const DEVIATIONS = 4;
/** Fewest surplus responses that end a canary early, and that fail it at its end. */
const EARLY_SURPLUS = 10;
const FINAL_SURPLUS = 3;
/** Rise of a share that counts for a site without earlier requests. */
const MARGIN_WITHOUT_PAST = 0.5;
/** Largest shares of a site that may be blocked or bypassed, and redirected, even though the operator has seen it. */
const FORESEEN_MAX = 0.25;
const FORESEEN_REDIRECTS_MAX = 0.75;
/** Periods at the end of the past that are also compared alone, in case an origin has only just begun to fail. */
const LATEST_PERIODS = 2;

export interface Observations {
  /** The sites that the canary changes, and `NO_SITE` if it takes hosts away. */
  readonly sites: readonly string[];
  /** Counts before the canary, the oldest period first. */
  readonly periods: readonly SiteFigures[];
  readonly during: SiteFigures;
  /** Rise in the number of requests that have long been waiting for a new origin, by site. */
  readonly stuck: ReadonlyMap<string, number>;
  /** What the sample has predicted. */
  readonly expected: Effect;
  readonly isFinal: boolean;
}

/** A share that must not rise: `count` of `of` responses. */
interface Share {
  readonly count: number;
  readonly of: number;
}

const ratio = ({ count, of }: Share): number => (of > 0 ? count / of : 0);
const percent = (share: Share): string => `${Math.round(100 * ratio(share))} %`;

/**
 * Returns a warning if the hit ratio has halved. The canary still passes, because a new cache key or a purge has the
 * same effect for a while.
 */
export function hitWarnings({ before, during }: Pick<CanaryReport, 'before' | 'during'>): string[] {
  const past = { count: before.hits, of: before.requests };
  const now = { count: during.hits, of: during.requests };
  if ((now.of * ratio(past)) / 2 - now.count < EARLY_SURPLUS) return [];
  return [
    `hits fell from ${percent(past)} to ${percent(now)} during the canary; check with \`presage sites\` that they recover`,
  ];
}

/** Returns what got worse for clients of the canary. Empty if nothing did, or chance could explain it. */
export function judge({ sites, periods, during, stuck, expected, isFinal }: Observations): string[] {
  const leastSurplus = isFinal ? FINAL_SURPLUS : EARLY_SURPLUS;
  const compare = (what: string, now: Share, pasts: readonly Share[], margin: (past: number) => number) => {
    const past = pasts.reduce((worst, one) => (ratio(one) > ratio(worst) ? one : worst));
    const usual = ratio(past);
    const chance = DEVIATIONS * Math.sqrt(now.of * usual * (1 - usual) * (1 + now.of / Math.max(1, past.of)));
    const allowed = now.of * (past.of > 0 ? margin(usual) : Math.max(margin(0), MARGIN_WITHOUT_PAST));
    const surplus = now.count - now.of * usual;
    if (surplus < leastSurplus || surplus <= allowed + chance) return [];
    const before = past.of > 0 ? `${percent(past)} before` : 'no requests before';
    return [`${what} for ${now.count} of ${now.of} requests (${percent(now)}; ${before})`];
  };
  const sum = (of: readonly SiteFigures[], ids: readonly string[]) =>
    sumOfFigures(of.flatMap((period) => ids.map((id) => period.get(id))));
  const spans = [periods, periods.slice(-LATEST_PERIODS)];

  return sites.flatMap((site) => {
    if (site === NO_SITE) {
      const unknown = (of: readonly SiteFigures[]) => ({
        count: sum(of, [NO_SITE]).requests,
        of: sum(of, sites).requests,
      });
      return compare('no site has the host', unknown([during]), spans.map(unknown), () => 0.02);
    }
    const waiting = stuck.get(site) ?? 0;
    const now = sum([during], [site]);
    const pasts = spans.map((span) => sum(span, [site]));
    const check = (what: string, name: keyof CanaryFigures, margin: (past: number) => number, more = 0) =>
      compare(
        `${site}: ${what}`,
        { count: now[name] + more, of: now.requests + more },
        pasts.map((past) => ({ count: past[name], of: past.requests })),
        margin,
      );
    const foreseen = (share: number, max: number) => (share <= max ? 1.5 * share : 0);
    const errors = foreseen(shareOf(expected, site, 'error'), FORESEEN_MAX);
    const redirects = Math.min(0.8, foreseen(shareOf(expected, site, 'redirect'), FORESEEN_REDIRECTS_MAX));
    const failures = [
      ...check(waiting > 0 ? '5xx or no response' : '5xx', 'serverErrors', () => 0.02 + errors, waiting),
      ...check('4xx', 'clientErrors', () => 0.1 + errors),
      ...check('a redirect', 'redirects', () => 0.1 + redirects),
    ];
    if (failures.length > 0 || pasts[0]?.requests === 0) return failures;
    const lost = (past: number) => Math.max(0.1, (1 - past) / 2) + errors + redirects;
    return check('no use of the cache', 'uncacheable', lost);
  });
}

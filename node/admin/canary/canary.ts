import { canarySites, changedSites, hasNewRoutes } from '../../../protocol/admin/canary/canary-sites.ts';
import { reportedEffect, sumOfEffects } from '../../../protocol/admin/canary/effect.ts';
import type { CanaryReport, Effect, Preview } from '../../../protocol/admin/canary/reports.ts';
import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import { judge, type SiteFigures, sumOfFigures } from '../../../protocol/admin/canary/verdict.ts';
import { INTERRUPTED } from '../../../protocol/admin/operator/change-calls.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { effectOf } from '../rehearsal/effect.ts';
import { type CountedResponses, PERIOD_MS, RecentCounts } from './recent-counts.ts';

// The canary of `presage apply`. A signed charter (the cluster's configuration) spreads to all PoPs, so a mistake in it
// would break a site everywhere. One PoP therefore serves its real clients with the new sites first.
//
// An operator changes the origin of a shop to a server that returns 502. The command reserves the PoP (a hold), and
// sends it the new sites. Four times per second, the PoP compares the shop's responses with those before the change and
// with the predicted effect. Errors rise, so it rolls back, and the command reports why. A canary that passes keeps
// serving until the charter with its sites takes effect, which confirms it.
//
// - A canary exists only in memory. DNS, certificates and peers keep using the active charter.
// - Only one run of `apply` holds a PoP at a time.
// - Rollback does not depend on the command. It also happens `HOLD_MS` after the last call, and `CANARY_LIMIT_MS` after
//   the start.

/** Time after its last call at which a run of `apply` counts as dead, real ms. */
export const HOLD_MS = 10_000;
/** Time after which a canary without a confirmation ends in any case, real ms. */
const CANARY_LIMIT_MS = 58_000;
/** Interval between two verdicts, real ms. */
const REVIEW_MS = 250;
/** Time after which a request without a response counts as stuck, real ms. */
const STUCK_MS = 3_000;
const STEP_REQUESTS = 100;

export interface CanaryDeps extends CountedResponses, Pick<World, 'clock' | 'log'> {
  /** Returns the sites of the charter in effect. */
  standing(): readonly Site[];
  /** Serves clients with these sites, or again with those of the charter. */
  serve(sites: readonly Site[] | undefined): void;
  /** Returns the site of each request that has waited this long for the head of its response. */
  waitingFor(ms: number): readonly string[];
  unreachable(before: readonly Site[], after: readonly Site[]): Promise<Preview['unreachable']>;
}

interface CanaryRun {
  readonly next: readonly Site[];
  readonly sites: readonly string[];
  /** The number of stuck requests at the start, for each site with new origins. */
  readonly stuckBefore: ReadonlyMap<string, number>;
  readonly expected: Effect;
  /** Monotonic ms. */
  readonly startedAt: number;
  readonly durationMs: number;
  report: CanaryReport;
}

interface Hold {
  readonly run: string;
  /** Monotonic ms. */
  until: number;
  canary?: CanaryRun;
}

/** A PoP's part in `presage apply`: predicts the effect of new sites, and serves them as a canary. */
export class Canary {
  readonly #deps: CanaryDeps;
  readonly #counts: RecentCounts;
  #active: readonly Site[];
  #hold: Hold | undefined;
  /** The canary whose sites are being served. */
  #serving: CanaryRun | undefined;
  #cancel: () => void = () => undefined;

  constructor(deps: CanaryDeps) {
    this.#deps = deps;
    this.#counts = new RecentCounts(deps);
    this.#active = deps.standing();
    this.#schedule();
  }

  /** Predicts the effect of `next` on `requests`, by default on the sample. */
  async preview(next: readonly Site[], requests?: readonly SampledRequest[]): Promise<Preview> {
    const { sample, unreachable } = this.#deps;
    const periods = [...this.#counts.periods, this.#counts.open()];
    return {
      effect: reportedEffect(await this.#predict(next, requests ?? sample.requests())),
      traffic: figuresIn(periods, changedSites(this.#active, next)).requests,
      unreachable: await unreachable(this.#active, next),
    };
  }

  /** Reserves this PoP for `run`, or extends that. Returns the state of its canary. Throws `CHANGE_BUSY`. */
  hold(run: string): CanaryReport | null {
    const now = this.#deps.clock.monotonic();
    this.#expire(now);
    this.#hold ??= { run, until: now };
    if (this.#hold.run !== run) throw new PresageError('CHANGE_BUSY', 'another `presage apply` is running');
    this.#hold.until = now + HOLD_MS;
    return this.#hold.canary?.report ?? null;
  }

  /** Throws `CHANGE_BUSY` unless `run` holds this PoP, and has no canary here that has not passed. */
  checkHold(run: string): void {
    this.#expire(this.#deps.clock.monotonic());
    if (this.#hold?.run !== run)
      throw new PresageError('CHANGE_BUSY', 'the PoP is no longer held for this change');
    const report = this.#hold.canary?.report;
    if (report && report.state !== 'passed')
      throw new PresageError('CHANGE_BUSY', report.reasons[0] ?? 'the canary has not ended');
  }

  /** Ends a running canary in favor of an urgent change. */
  interrupt(): void {
    if (this.#serving?.report.state === 'running') this.#fail([INTERRUPTED]);
  }

  release(run: string): void {
    if (this.#hold?.run !== run) return;
    this.#fail(['it was not confirmed']);
    this.#hold = undefined;
  }

  /** Starts to serve clients with `next`. Does nothing if `run` has done so before. Throws `CHANGE_BUSY`. */
  async try(run: string, next: readonly Site[], durationMs: number): Promise<void> {
    const { clock, log, sample, serve } = this.#deps;
    const before = this.#active;
    const expected = await this.#predict(next, sample.requests());
    if (before !== this.#active) throw new PresageError('CHANGE_BUSY', 'another charter has taken effect');
    const hold = this.hold(run) ? undefined : this.#hold;
    if (!hold) return;
    this.#counts.close();
    const sites = changedSites(before, next);
    const old = new Sites({ sites: before });
    const moved = next.filter((site) => hasNewRoutes(old.ofId(site.id), site));
    const none = figuresIn([], sites);
    hold.canary = {
      next,
      sites,
      stuckBefore: this.#stuck(moved.map(({ id }) => id)),
      expected,
      startedAt: clock.monotonic(),
      durationMs,
      report: {
        state: 'running',
        elapsedMs: 0,
        before: figuresIn(this.#counts.periods, sites),
        during: none,
        reasons: [],
      },
    };
    this.#serving = hold.canary;
    sample.isPaused = true;
    log.info('canary of a new charter started', { sites, durationMs });
    serve(canarySites(before, next, run));
    this.#schedule();
  }

  /** Call this when another charter has taken effect. It ends a canary. */
  replaced(): void {
    const standing = this.#deps.standing();
    const changed = changedSites(this.#active, standing);
    const canary = this.#serving;
    this.#active = standing;
    const isConfirmed = canary !== undefined && changedSites(canary.next, standing).length === 0;
    if (isConfirmed) this.#deps.log.info('canary confirmed');
    else this.#fail(['another charter has taken effect']);
    this.#counts.forget(changed);
    // The responses of a confirmed canary are the baseline of the next one.
    this.#counts.close(isConfirmed ? [] : changed);
    this.#serving = undefined;
    this.#deps.sample.isPaused = false;
  }

  close(): void {
    this.#cancel();
  }

  /** Works in steps, because clients must not wait for it. */
  async #predict(next: readonly Site[], requests: readonly SampledRequest[]): Promise<Effect> {
    const [before, after] = [new Sites({ sites: this.#active }), new Sites({ sites: next })];
    const effects: Effect[] = [];
    for (let at = 0; at < requests.length; at += STEP_REQUESTS) {
      effects.push(effectOf(before, after, requests.slice(at, at + STEP_REQUESTS)));
      await sleep(this.#deps.clock, 0);
    }
    return sumOfEffects(effects);
  }

  #schedule(): void {
    this.#cancel();
    this.#cancel = this.#deps.clock.after(this.#serving ? REVIEW_MS : PERIOD_MS, () => {
      if (this.#serving) this.#review(this.#serving);
      else this.#counts.close();
      this.#schedule();
    });
  }

  #review(canary: CanaryRun): void {
    const now = this.#deps.clock.monotonic();
    const elapsedMs = Math.round(now - canary.startedAt);
    const { sites, expected, stuckBefore } = canary;
    const during = this.#counts.open();
    const isFinal = elapsedMs >= canary.durationMs;
    const stuck = this.#stuck([...stuckBefore.keys()]);
    for (const [site, count] of stuck) stuck.set(site, Math.max(0, count - (stuckBefore.get(site) ?? 0)));
    const reasons = judge({ sites, periods: this.#counts.periods, during, stuck, expected, isFinal });
    const state = isFinal ? 'passed' : 'running';
    canary.report = { ...canary.report, state, elapsedMs, during: figuresIn([during], sites) };
    if (reasons.length > 0) this.#fail(reasons);
    else if (elapsedMs >= CANARY_LIMIT_MS) this.#fail(['it was not confirmed in time']);
    else this.#expire(now);
  }

  #stuck(sites: readonly string[]): Map<string, number> {
    const waiting = sites.length > 0 ? this.#deps.waitingFor(STUCK_MS) : [];
    return new Map(sites.map((site) => [site, waiting.filter((one) => one === site).length]));
  }

  #expire(now: number): void {
    if (!this.#hold || now < this.#hold.until) return;
    this.#fail(['`presage apply` has stopped calling']);
    this.#hold = undefined;
  }

  /** Rolls back to the charter in effect, if a canary is being served. */
  #fail(reasons: string[]): void {
    const canary = this.#serving;
    if (!canary) return;
    const { log, sample, serve } = this.#deps;
    this.#serving = undefined;
    canary.report = { ...canary.report, state: 'failed', reasons };
    serve(undefined);
    this.#counts.close(canary.sites);
    sample.isPaused = false;
    log.warn('canary of a new charter rolled back', { reasons });
  }
}

const figuresIn = (periods: readonly SiteFigures[], sites: readonly string[]) =>
  sumOfFigures(periods.flatMap((period) => sites.map((site) => period.get(site))));

import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, type PresageError } from '../../../protocol/core/errors.ts';
import { isServerError, UNAVAILABLE } from '../../../protocol/core/origin-statuses.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { FAILURES_MAX, SKIP_MS } from '../../../protocol/replication/breakers.ts';
import { ORIGIN_DEFAULTS } from './options.ts';
import type { Condition, OriginRequest, OriginResponse } from './origin.ts';

const ORIGINS_MAX = 4_096;
/** Limit on new outages of one origin, so that an origin that fails every other request cannot flood the log. */
const OUTAGES = { perSecond: 1 / 60, burst: 5 };
/** Silence after which a request whose clients leave counts as a timeout, real ms. Clients may leave before any timeout. */
const SILENT_MS = 10_000;
/** Failures in a row after which clients get replicas and stale responses first. Unlike skipping, that risks nothing. */
const FAILING_AFTER = 2;
/** Time after which the last failure of an origin no longer counts, real ms. */
const RECENT_MS = 3_600_000;
/** Weight of a new measurement, as in TCP (RFC 6298). */
const GAIN = 1 / 8;
const UNREACHABLE = new Set(['ORIGIN_UNREACHABLE', 'ORIGIN_TIMEOUT', 'ORIGIN_TLS']);

/** The health of one origin, as this PoP sees it. */
export interface ServerHealth {
  /** Whether requests prefer the other origins of their list. */
  readonly isSkipped: boolean;
  /** Whether the last failure was a timeout, so that another request would probably wait as well. */
  readonly hangs: boolean;
  /** The last failure since the last good response. `at` is Unix ms. */
  readonly failure: { readonly reason: string; readonly at: number } | undefined;
  /** Start of the current outage, Unix ms. An origin that responds with errors has none. */
  readonly downSince: number | undefined;
  /** Smoothed time until the head of a good response, real ms. */
  readonly responseMs: number | undefined;
}

/** A time in which no request to an origin has succeeded. */
export interface Failing {
  /** Unix ms. */
  readonly since: number;
  /** The last failure. */
  readonly reason: string;
}

interface State {
  responses: number;
  goodResponses: number;
  /** When the first and the last request without any response since were sent, monotonic ms. */
  unanswered?: { readonly first: number; last: number } | undefined;
  /** Consecutive failures. */
  failures: number;
  failure: ServerHealth['failure'];
  hangs: boolean;
  /** When the next request may try a skipped origin, monotonic ms. */
  retryAt: number;
  responseMs: number | undefined;
  /** `since` is Unix ms. */
  outage: { readonly since: number; failures: number } | undefined;
  /** Failures since the last good response, including those with status 500. `at` is the last, Unix ms. */
  streak: (Failing & { readonly at: number; readonly length: number }) | undefined;
  readonly budget: TokenBucket;
  readonly onHang: Set<() => void>;
}

/**
 * Passive health checks: tracks how this PoP's requests to each origin end, and logs the start and the end of each
 * outage.
 */
export class OriginHealth {
  readonly #deps: Pick<World, 'clock' | 'log'>;
  readonly #origins = new BoundedMap<string, State>(ORIGINS_MAX);
  #streaks = 0;

  constructor(deps: Pick<World, 'clock' | 'log'>) {
    this.#deps = deps;
  }

  /** `origin` is a URL as the charter has it. */
  of(origin: string): ServerHealth {
    const { failures, hangs, failure, outage, responseMs } = this.#stateOf(origin);
    return { isSkipped: failures >= FAILURES_MAX, hangs, failure, downSince: outage?.since, responseMs };
  }

  /** Returns the condition of a list of origins. One working origin is enough. */
  conditionOf(origins: readonly string[]): Condition {
    let hangs = true;
    for (const origin of origins) {
      const state = this.#origins.get(origin);
      if (!state || state.failures < FAILING_AFTER) return 'well';
      hangs &&= state.hangs;
    }
    return hangs ? 'hanging' : 'failing';
  }

  /** Returns since when all origins of a list are unreachable, Unix ms. */
  downSince(origins: readonly string[]): number | undefined {
    const starts = origins.flatMap((origin) => this.of(origin).downSince ?? []);
    return starts.length === origins.length ? Math.max(...starts) : undefined;
  }

  /** Whether `failing` may return anything. Cheap enough for every request. */
  get hasFailing(): boolean {
    return this.#streaks > 0;
  }

  /** Returns since when all origins of a list have failed. `certainly` needs several failures of each, one of them recent. */
  failing(origins: readonly string[], how: 'possibly' | 'certainly'): Failing | undefined {
    let latest: Failing | undefined;
    for (const origin of origins) {
      const streak = this.#origins.get(origin)?.streak;
      if (!streak) return undefined;
      const { since, reason, at, length } = streak;
      if (how === 'certainly' && (length < FAILING_AFTER || this.#deps.clock.now() - at > RECENT_MS))
        return undefined;
      if (!latest || since > latest.since) latest = { since, reason };
    }
    return latest;
  }

  /**
   * Returns when the last request was sent, monotonic ms, if an origin has left all unanswered for `silentMs`. That
   * includes requests whose clients left before any timeout.
   */
  unansweredAt(origin: string, silentMs: number): number | undefined {
    const unanswered = this.#origins.get(origin)?.unanswered;
    return unanswered && this.#deps.clock.monotonic() - unanswered.first >= silentMs
      ? unanswered.last
      : undefined;
  }

  /** Whether the caller may try a skipped origin. One request in `SKIP_MS` may. */
  claimProbe(origin: string): boolean {
    const state = this.#stateOf(origin);
    const now = this.#deps.clock.monotonic();
    if (now < state.retryAt) return false;
    state.retryAt = now + SKIP_MS;
    return true;
  }

  /** Calls `listener` when a timeout leaves an origin skipped. Returns a function that unsubscribes. */
  onHang(origin: string, listener: () => void): () => void {
    const { onHang } = this.#stateOf(origin);
    onHang.add(listener);
    return () => void onHang.delete(listener);
  }

  /** Records how a request ends. One with `onLate` counts as a timeout after `lateMs`, although it goes on. */
  watch(
    origin: string,
    { isGrpc, onLate, attendance }: Pick<OriginRequest, 'isGrpc' | 'onLate' | 'attendance'>,
    send: () => Promise<OriginResponse>,
    lateMs: number = ORIGIN_DEFAULTS.responseTimeoutMs,
  ): Promise<OriginResponse> {
    const { clock } = this.#deps;
    const state = this.#stateOf(origin);
    const { responses, goodResponses } = state;
    const startedAt = clock.monotonic();
    state.unanswered ??= { first: startedAt, last: startedAt };
    state.unanswered.last = startedAt;
    let hasFailed = false;
    // If other requests got a good response in the meantime, the fault lies with this one.
    const failed = (reason: string, hangs: boolean) => {
      if (state.goodResponses === goodResponses && !hasFailed) this.#failed(state, reason, hangs);
      hasFailed = true;
    };
    const cancelLate =
      onLate &&
      clock.after(lateMs, () => {
        failed('ORIGIN_TIMEOUT', true);
        onLate();
      });
    const left = () => clock.monotonic() - startedAt >= SILENT_MS && failed('ORIGIN_TIMEOUT', true);
    attendance?.deserted.addEventListener('abort', left);
    const cancel = () => {
      cancelLate?.();
      attendance?.deserted.removeEventListener('abort', left);
    };
    const responded = (response: OriginResponse) => {
      cancel();
      this.#responded(origin, state);
      if (UNAVAILABLE.has(response.status)) failed(`status ${response.status}`, response.status === 504);
      else {
        this.#succeeded(state, isGrpc ? undefined : clock.monotonic() - startedAt);
        this.#continueStreak(state, isServerError(response.status) ? `status ${response.status}` : undefined);
      }
      return response;
    };
    return Promise.try(send).then(responded, (error) => {
      cancel();
      const failure = coded(error);
      // Do not count a failed gRPC call, which any client can send to a healthy origin that does not speak HTTP/2.
      if (isGrpc && failure.data.proxyStatus !== 'connection_refused') throw error;
      if (UNREACHABLE.has(failure.code)) {
        failed(failure.code, failure.code === 'ORIGIN_TIMEOUT');
        if (state.responses === responses) this.#unreachable(origin, state, failure);
      } else if (failure.code === 'CANCELLED') left();
      throw error;
    });
  }

  #succeeded(state: State, tookMs: number | undefined): void {
    state.goodResponses += 1;
    state.failures = 0;
    state.failure = undefined;
    state.hangs = false;
    if (tookMs !== undefined) state.responseMs = GAIN * tookMs + (1 - GAIN) * (state.responseMs ?? tookMs);
  }

  #failed(state: State, reason: string, hangs: boolean): void {
    const { clock } = this.#deps;
    state.failures += 1;
    state.failure = { reason, at: clock.now() };
    state.hangs = hangs;
    this.#continueStreak(state, reason);
    if (state.failures === FAILURES_MAX) state.retryAt = clock.monotonic() + SKIP_MS;
    if (hangs && state.failures >= FAILURES_MAX) for (const listener of state.onHang) listener();
  }

  /** Adds a failure, or ends the streak if there is no `reason`. */
  #continueStreak(state: State, reason: string | undefined): void {
    const { streak } = state;
    if (!streak && reason === undefined) return;
    const at = this.#deps.clock.now();
    const length = (streak?.length ?? 0) + 1;
    state.streak = reason === undefined ? undefined : { since: streak?.since ?? at, reason, at, length };
    this.#streaks += Number(state.streak !== undefined) - Number(streak !== undefined);
  }

  #responded(origin: string, state: State): void {
    const { clock, log } = this.#deps;
    state.responses += 1;
    state.unanswered = undefined;
    if (!state.outage) return;
    const { since, failures } = state.outage;
    state.outage = undefined;
    log.info('origin recovered', { origin, downMs: clock.now() - since, failures });
  }

  #unreachable(origin: string, state: State, error: PresageError): void {
    const { clock, log } = this.#deps;
    if (state.outage) state.outage.failures += 1;
    else if (state.budget.take(clock.monotonic())) {
      state.outage = { since: clock.now(), failures: 1 };
      log.error('origin unreachable', { origin, error });
    }
  }

  #stateOf(origin: string): State {
    return this.#origins.getOrInsertComputed(origin, () => ({
      responses: 0,
      goodResponses: 0,
      failures: 0,
      failure: undefined,
      hangs: false,
      retryAt: 0,
      responseMs: undefined,
      outage: undefined,
      streak: undefined,
      budget: new TokenBucket(OUTAGES, 0),
      onHang: new Set(),
    }));
  }
}

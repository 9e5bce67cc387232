import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { lasts } from '../../../protocol/core/clock-steps.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { EdgeContext } from '../cache/context.ts';
import { Lookup } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { FillDetails } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { isSelectable, repeatedRequest } from '../fills/requests.ts';
import { AnnouncedTimes } from './announced-times.ts';
import { Calendar } from './calendar.ts';

// Refreshes popular responses shortly before they expire, so that no client waits for a revalidation. If each PoP did
// that alone, the origin would get one request per PoP and lifetime.
//
// Ten PoPs store a page with `max-age=60`. Six seconds before it expires, each requests a younger response from the
// parent of this key, which revalidates once for all of them. They then
// store responses of the same age, so their next refreshes coincide without any coordination.
//
// - A response is refreshed only if another request is expected within its lifetime, or was announced.
// - Only variants that a background request can select are refreshed, so none that depend on a cookie.
// - A PoP does not refresh a response that only clients with sessions or credentials have read, or they might get the page
//   for guests for ever. Their hits are demand, so a parent also refuses that refresh to a child whose copy nobody has read.
// - An error never replaces the stored response, and further hits do not repeat a failed refresh.
// - If the parent does not respond in time, the PoP asks the origin itself.

/** How long before expiry a refresh starts: a share of the time for which the response is fresh, within real ms. */
const LEAD_SHARE = 0.1;
const LEAD_MIN_MS = 500;
const LEAD_MAX_MS = 30_000;
/** Last share of that time over which refreshes are spread if many are due together. They would starve the clients. */
const EARLY_SHARE = 0.5;
/** Time that distant PoPs may need for a refresh, real ms. Half of a short lead would be too little. */
const PEERS_NEED_MS = 2_000;
/** Time before expiry by which a refresh should be complete if the other PoPs are silent, real ms. */
const PEERS_MARGIN_MS = 100;
/** Minimum freshness on arrival, real ms. It also ends the refreshes of a response whose expiry does not move. */
const FRESH_MIN_MS = 2_000;
/** The same around an announced start, which also covers playlists that live for a second. */
const ANNOUNCED_FRESH_MIN_MS = LEAD_MIN_MS + PEERS_MARGIN_MS;
/** Other PoPs report their requests late, so missing demand is checked again, at this share of the lifetime. */
const RECHECK_SHARE = 1 / 4;
const RECHECKS = 16;
/** Maximum number of scheduled refreshes. The one that was scheduled least recently is cancelled. */
const SCHEDULED_MAX = 32_768;
/** Maximum concurrent refreshes: fewer than the calls that a peer accepts, so that misses still reach it. */
const ACTIVE_MAX = 24;
/** Minimum time between two schedulings of a response, real ms. The hits in between cost one comparison. */
const RESCHEDULE_MS = 1_000;
/** How long before its start a refresh gets a timer, real ms. A timer takes several times the memory of its entry. */
const TIMER_AHEAD_MS = 30_000;

/** Names a stored response without keeping its body in memory. */
export type VariantName = Pick<Replica, 'key' | 'key16' | 'variant' | 'clientHeaders'>;

interface Due {
  readonly name: VariantName;
  /** Time by which the refresh is ahead of the usual lead, demand ms. */
  readonly earlyMs: number;
}

interface Scheduled extends Due {
  /** Demand ms. */
  readonly dueAt: number;
  readonly lifetimeMs: number;
  /** The time in the calendar, which runs at the speed of real time. */
  readonly bookedAt: number;
  readonly rechecks: number;
  cancelTimer: (() => void) | undefined;
}

const freshOnArrivalMs = (stored: StoredResponse): number => -stored.stalenessMs(stored.replica.receivedAt);
/** Returns when a refresh starts. After the clock was set back, a response may be stale now, and yet fresh later. */
const dueAtOf = (stored: StoredResponse, leadMs: number, now: number): number =>
  now - stored.stalenessMs(now) - leadMs;

/** Schedules and runs the refreshes of this PoP. */
export class Refresher {
  readonly announced = new AnnouncedTimes();
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  readonly #calendar = new Calendar();
  readonly #scheduled = new BoundedMap<string, Scheduled>(SCHEDULED_MAX);
  readonly #due = new BoundedMap<string, Due>(SCHEDULED_MAX);
  readonly #limits: Readonly<Record<'scheduled' | 'active', Limit>>;
  #active = 0;
  #isClosed = false;
  #cancelSweep: (() => void) | undefined;

  constructor(context: EdgeContext, fills: Fills) {
    this.#context = context;
    const { metrics } = context.deps;
    this.#limits = {
      scheduled: declareLimit(metrics, 'refresh.scheduled', {
        max: SCHEDULED_MAX,
        used: () => this.#scheduled.size,
      }),
      active: declareLimit(metrics, 'refresh.active', { max: ACTIVE_MAX, used: () => this.#active }),
    };
    this.#fills = fills;
  }

  /** Schedules the refresh of a response. The demand for it is evaluated when the refresh is due. */
  watch(stored: StoredResponse, now: number): void {
    const pauseMs = RESCHEDULE_MS * this.#context.deps.demand.speed;
    if (lasts(stored.watchedUntil, pauseMs, now)) return;
    stored.watchedUntil = now + pauseMs;
    this.#schedule(stored);
  }

  /** Schedules the refreshes of a resource for which requests are expected after a long pause. Never rejects. */
  async resume(key16: Replica['key16']): Promise<void> {
    const { index, metrics } = this.#context.deps;
    try {
      for (const replica of await index.load(key16)) this.#schedule(this.#context.stored(replica));
    } catch (error) {
      metrics.count('edge_refreshes_total', { outcome: codeOf(error) });
    }
  }

  /** Revalidates a response for another PoP or the prefetcher, or fetches it. Throws if the origin fails. */
  async refreshOnBehalf(
    site: Site,
    name: VariantName,
    { isUnread = false, ...how }: Pick<FillDetails, 'beforeStore'> & { readonly isUnread?: boolean } = {},
  ): Promise<Replica | undefined> {
    const stored = (await this.#load(name)) ?? (await this.#selectedBy(site, name));
    if (isUnread && stored?.readers === 'members')
      throw new PresageError('CONTENT_UNCACHEABLE', 'only clients with sessions have read the response');
    // The other PoP takes only its own variant, which a fetch would not bring.
    if (stored?.replica.variant !== name.variant && stored?.fresh(this.#context.deps.demand.now()))
      return undefined;
    return this.#fill('renewal', site, name, { ...how, stored });
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelSweep?.();
    for (const { cancelTimer } of this.#scheduled.values()) cancelTimer?.();
    this.#due.clear();
  }

  #schedule(stored: StoredResponse): void {
    const { demand, isExpectedWithin } = this.#context.deps;
    const leadMs = this.#leadMs(stored);
    if (this.#isClosed || leadMs === undefined) return;
    const mayExpect = isExpectedWithin && this.#context.options.makesBackgroundRequests;
    if (!mayExpect && !this.#isAnnounced(stored)) return;
    const { key, key16, variant } = stored.replica;
    const now = demand.now();
    const dueAt = dueAtOf(stored, leadMs, now);
    const id = key16 + variant;
    const present = this.#scheduled.get(id);
    if (present?.dueAt === dueAt) {
      this.#scheduled.set(id, present);
      return;
    }
    // Derive the head start from the key, so that all PoPs choose the same time.
    const share = Number.parseInt(key16.slice(0, 4), 16) / 0x10000;
    const earlyMs = share * Math.max(0, EARLY_SHARE * freshOnArrivalMs(stored) - leadMs);
    const { lifetimeMs } = stored;
    this.#awaitDemand({ key, key16, variant }, lifetimeMs, Math.max(now, dueAt), RECHECKS, earlyMs);
  }

  /**
   * Queues the refresh at `dueAt` if a request is expected then. If many others are due at that time, it may start
   * `mayAdvanceMs` earlier. Times are demand ms.
   */
  #awaitDemand(
    name: VariantName,
    lifetimeMs: number,
    dueAt: number,
    rechecks: number,
    mayAdvanceMs = 0,
  ): void {
    const { demand } = this.#context.deps;
    const id = name.key16 + name.variant;
    this.#cancel(this.#scheduled.get(id));
    const now = demand.now();
    const wanted = dueAt / demand.speed;
    const earlier = (dueAt - mayAdvanceMs) / demand.speed;
    const bookedAt = this.#calendar.book(wanted, dueAt - mayAdvanceMs > now ? earlier : wanted);
    const earlyMs = bookedAt === wanted ? 0 : mayAdvanceMs;
    const scheduled = { name, earlyMs, dueAt, lifetimeMs, bookedAt, rechecks, cancelTimer: undefined };
    for (const [, evicted] of this.#scheduled.set(id, scheduled)) {
      this.#cancel(evicted);
      this.#limits.scheduled.reject();
    }
    this.#setTimer(id, scheduled, now);
  }

  /** Leaves a distant refresh to a later sweep. */
  #setTimer(id: string, scheduled: Scheduled, now: number): void {
    const { clock, demand } = this.#context.deps;
    const delayMs = Math.ceil((scheduled.dueAt - scheduled.earlyMs - now) / demand.speed);
    if (delayMs > TIMER_AHEAD_MS) this.#cancelSweep ??= clock.after(TIMER_AHEAD_MS, this.#sweep);
    else scheduled.cancelTimer = clock.after(Math.max(0, delayMs), () => this.#queue(id, scheduled));
  }

  readonly #sweep = (): void => {
    this.#cancelSweep = undefined;
    const now = this.#context.deps.demand.now();
    for (const [id, scheduled] of this.#scheduled)
      if (!scheduled.cancelTimer) this.#setTimer(id, scheduled, now);
  };

  #queue(id: string, scheduled: Scheduled): void {
    const { demand, isExpectedWithin } = this.#context.deps;
    const { name, earlyMs, dueAt, lifetimeMs, bookedAt, rechecks } = scheduled;
    this.#scheduled.delete(id);
    this.#calendar.release(bookedAt);
    const isExpected =
      this.announced.isNear(name.key16, lifetimeMs, demand.now()) ||
      (this.#context.options.makesBackgroundRequests && isExpectedWithin?.(name.key16, lifetimeMs));
    if (isExpected) {
      this.#due.set(id, scheduled);
      if (this.#active < ACTIVE_MAX) void this.#work();
      else this.#limits.active.reject();
    } else if (earlyMs > 0) this.#awaitDemand(name, lifetimeMs, dueAt, rechecks);
    else if (rechecks > 0)
      this.#awaitDemand(name, lifetimeMs, demand.now() + RECHECK_SHARE * lifetimeMs, rechecks - 1);
  }

  #cancel(scheduled: Scheduled | undefined): void {
    if (!scheduled) return;
    scheduled.cancelTimer?.();
    this.#calendar.release(scheduled.bookedAt);
  }

  /** Returns how long before expiry the refresh starts, demand ms, or `undefined` if there must be none. */
  #leadMs(stored: StoredResponse): number | undefined {
    const { speed } = this.#context.deps.demand;
    const freshMs = freshOnArrivalMs(stored) / speed;
    if (
      freshMs < (this.#isAnnounced(stored) ? ANNOUNCED_FRESH_MIN_MS : FRESH_MIN_MS) ||
      stored.setsCookie ||
      stored.readers === 'members' ||
      isRefusal(stored.status) ||
      !isSelectable(stored.replica.variant)
    )
      return undefined;
    return speed * Math.min(LEAD_MAX_MS, Math.max(LEAD_MIN_MS, LEAD_SHARE * freshMs));
  }

  #isAnnounced({ replica, status, lifetimeMs }: StoredResponse): boolean {
    return (
      status === 200 && this.announced.isNear(replica.key16, lifetimeMs, this.#context.deps.demand.now())
    );
  }

  async #work(): Promise<void> {
    const { metrics } = this.#context.deps;
    this.#active += 1;
    for (const [id, due] of this.#due) {
      this.#due.delete(id);
      const outcome = await this.#refresh(due).catch(codeOf);
      if (outcome) metrics.count('edge_refreshes_total', { outcome });
    }
    this.#active -= 1;
  }

  /** Returns `undefined` if the response needs no refresh now. */
  async #refresh({ name, earlyMs }: Due): Promise<'unchanged' | 'changed' | 'not-stored' | undefined> {
    const { deps, audience } = this.#context;
    const stored = await this.#load(name);
    const leadMs = stored && this.#leadMs(stored);
    const site = deps.site(hostName(name.key.slice(0, name.key.indexOf('/'))));
    if (!stored || !leadMs || site?.id !== stored.replica.site || !audience.allowsSelf(site))
      return undefined;
    const now = deps.demand.now();
    if (dueAtOf(stored, leadMs, now) - earlyMs > now) {
      // A client or a peer has renewed the response in the meantime.
      this.#schedule(stored);
      return undefined;
    }
    // Stop watching the response, or further hits would repeat a refresh that fails.
    stored.watchedUntil = Number.POSITIVE_INFINITY;
    const { source, content } = stored.replica;
    const realLeadMs = leadMs / deps.demand.speed;
    const originMs = deps.fetchTimes.of(site.id).firstByteMs ?? 0;
    const latestMs = realLeadMs - PEERS_MARGIN_MS - 2 * originMs;
    const renewed = await this.#fill('refresh', site, name, {
      stored,
      source: stored.usedAt > 0 ? 'client' : source,
      // Accept a peer's response only if it is too young to be due for its own refresh.
      younger: {
        variant: name.variant,
        isUnread: stored.readers === undefined,
        maxAgeMs: Math.max(0, Math.floor(freshOnArrivalMs(stored) - 2 * leadMs - earlyMs)),
        // If the parent does not respond, time must remain for the origin.
        timeoutMs: Math.max(realLeadMs / 2 + originMs, Math.min(PEERS_NEED_MS, latestMs)),
      },
    });
    if (!renewed) return 'not-stored';
    return renewed.content === content ? 'unchanged' : 'changed';
  }

  async #load({ key16, variant }: VariantName): Promise<StoredResponse | undefined> {
    const { index } = this.#context.deps;
    const replica = (await index.load(key16)).find((held) => held.variant === variant);
    return replica && index.validity(replica) !== 'gone' ? this.#context.stored(replica) : undefined;
  }

  /** Returns the response that a fetch of a variant would replace. PoPs may differ in the names that they add to Vary. */
  async #selectedBy(site: Site, name: VariantName): Promise<StoredResponse | undefined> {
    const replicas = await this.#context.deps.index.load(name.key16);
    const outgoing = repeatedRequest(this.#context, site, name);
    return outgoing && new Lookup(this.#context).select(outgoing.resolved, outgoing.lines, replicas)?.stored;
  }

  async #fill(
    purpose: 'refresh' | 'renewal',
    site: Site,
    name: VariantName,
    details: Partial<Pick<FillDetails, 'stored' | 'source' | 'younger' | 'beforeStore'>>,
  ): Promise<Replica | undefined> {
    const { deps } = this.#context;
    const clientHeaders = name.clientHeaders ?? details.stored?.clientHeaders;
    const isNamed = details.stored !== undefined && this.#isAnnounced(details.stored);
    const outgoing = repeatedRequest(this.#context, site, { ...name, clientHeaders }, { isNamed });
    if (!outgoing || this.#fills.cacheability.wasNotReusable(name.key16) || isNeverCached(site, name.key))
      return undefined;
    const renewed = await this.#fills.complete(
      fillFor(purpose, { ...outgoing, isForChild: purpose === 'renewal' }, details),
    );
    if (renewed) this.watch(this.#context.stored(renewed, site), deps.demand.now());
    return renewed;
  }
}

import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { type Site, siteAllows } from '../../../protocol/charter/charter.ts';
import { codeOf } from '../../../protocol/errors.ts';
import type { Replica } from '../../../protocol/replica.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { FillRequest } from '../fills/fill.ts';
import type { Fills } from '../fills/fills.ts';
import { forRefresh } from '../fills/purposes.ts';
import { fieldsSelecting, madeUpRequest } from '../fills/requests.ts';

/** How long before expiry a refresh starts: a share of the time for which the response is fresh, within real ms. */
const LEAD_SHARE = 0.1;
const LEAD_MIN_MS = 500;
const LEAD_MAX_MS = 30_000;
/** Time that distant PoPs may need for a refresh, real ms. Half of a short lead would be too little. */
const PEERS_NEED_MS = 2_000;
/** Time before expiry by which a refresh should be complete if the other PoPs are silent, real ms. */
const PEERS_MARGIN_MS = 100;
/** Minimum freshness on arrival, real ms. It also ends the refreshes of a response whose expiry does not move. */
const FRESH_MIN_MS = 2_000;
/** Other PoPs report their requests late, so missing demand is checked again, at this share of the lifetime. */
const RECHECK_SHARE = 1 / 4;
const RECHECKS = 16;
/** Maximum number of scheduled refreshes. The one that was scheduled least recently is cancelled. */
const SCHEDULED_MAX = 32_768;
/** Maximum concurrent refreshes: fewer than the calls that a peer accepts, so that misses still reach it. */
const ACTIVE_MAX = 24;
/** Minimum time between two schedulings of a response, real ms. The hits in between cost one comparison. */
const RESCHEDULE_MS = 1_000;

/** Names a stored response without keeping its body in memory. */
export type VariantName = Pick<Replica, 'key' | 'key16' | 'variant'>;

const freshOnArrivalMs = (stored: StoredResponse): number => -stored.stalenessMs(stored.replica.receivedAt);

/**
 * Renews popular responses shortly before they expire, so that no client waits for a revalidation.
 *
 * Each PoP requests a younger response from the home PoP of the key, which revalidates once for all of them. The PoPs
 * then store responses of the same age, so their next refreshes coincide without any coordination.
 */
export class Refresher {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  /** The functions that cancel the timers. */
  readonly #scheduled = new BoundedMap<string, () => void>(SCHEDULED_MAX);
  readonly #due = new BoundedMap<string, VariantName>(SCHEDULED_MAX);
  #active = 0;
  #isClosed = false;

  constructor(context: EdgeContext, fills: Fills) {
    this.#context = context;
    this.#fills = fills;
  }

  /** Schedules the refresh of a response. The demand for it is evaluated when the refresh is due. */
  watch(stored: StoredResponse, now: number): void {
    if (now < stored.watchedUntil) return;
    stored.watchedUntil = now + RESCHEDULE_MS * this.#context.deps.demand.speed;
    this.#schedule(stored);
  }

  /** Revalidates a response for another PoP or the prefetcher, or fetches it. Throws if the origin fails. */
  async refreshOnBehalf(
    site: Site,
    name: VariantName,
    how: Pick<FillRequest, 'beforeStore'> = {},
  ): Promise<Replica | undefined> {
    return this.#fill(site, name, await this.#load(name), how);
  }

  close(): void {
    this.#isClosed = true;
    for (const cancel of this.#scheduled.values()) cancel();
    this.#due.clear();
  }

  #schedule(stored: StoredResponse): void {
    const leadMs = this.#leadMs(stored);
    if (this.#isClosed || leadMs === undefined) return;
    const { key, key16, variant } = stored.replica;
    const leftMs = -stored.stalenessMs(this.#context.deps.demand.now());
    this.#awaitDemand({ key, key16, variant }, stored.lifetimeMs, Math.max(0, leftMs - leadMs), RECHECKS);
  }

  /** Queues the refresh after `delayMs` if a request is expected then. Times are demand ms. */
  #awaitDemand(name: VariantName, lifetimeMs: number, delayMs: number, rechecks: number): void {
    const { clock, demand, isExpectedWithin } = this.#context.deps;
    if (!isExpectedWithin || !this.#context.options.makesOwnRequests) return;
    const id = name.key16 + name.variant;
    this.#scheduled.get(id)?.();
    const cancel = clock.after(Math.ceil(delayMs / demand.speed), () => {
      this.#scheduled.delete(id);
      if (isExpectedWithin(name.key16, lifetimeMs)) {
        this.#due.set(id, name);
        if (this.#active < ACTIVE_MAX) void this.#work();
      } else if (rechecks > 0) this.#awaitDemand(name, lifetimeMs, RECHECK_SHARE * lifetimeMs, rechecks - 1);
    });
    for (const [, cancelEvicted] of this.#scheduled.set(id, cancel)) cancelEvicted();
  }

  /** Returns how long before expiry the refresh starts, demand ms, or `undefined` if there must be none. */
  #leadMs(stored: StoredResponse): number | undefined {
    const { speed } = this.#context.deps.demand;
    const freshMs = freshOnArrivalMs(stored) / speed;
    if (freshMs < FRESH_MIN_MS || stored.setsCookie || !fieldsSelecting(stored.replica.variant))
      return undefined;
    return speed * Math.min(LEAD_MAX_MS, Math.max(LEAD_MIN_MS, LEAD_SHARE * freshMs));
  }

  async #work(): Promise<void> {
    const { metrics } = this.#context.deps;
    this.#active += 1;
    for (const [id, name] of this.#due) {
      this.#due.delete(id);
      const outcome = await this.#refresh(name).catch(codeOf);
      if (outcome) metrics.count('edge_refreshes_total', { outcome });
    }
    this.#active -= 1;
  }

  /** Returns `undefined` if the response needs no refresh now. */
  async #refresh(name: VariantName): Promise<'unchanged' | 'changed' | 'not-stored' | undefined> {
    const { deps, options } = this.#context;
    const stored = await this.#load(name);
    const leadMs = stored && this.#leadMs(stored);
    const site = deps.site(hostName(name.key.slice(0, name.key.indexOf('/'))));
    if (!stored || !leadMs || site?.id !== stored.replica.site || !siteAllows(site, options.name))
      return undefined;
    const now = deps.demand.now();
    if (stored.fresh(now + leadMs)) {
      // A client or a peer has renewed the response in the meantime.
      this.#schedule(stored);
      return undefined;
    }
    // Further hits must not repeat a refresh that fails.
    stored.watchedUntil = Number.POSITIVE_INFINITY;
    const { source, content } = stored.replica;
    const realLeadMs = leadMs / deps.demand.speed;
    const originMs = deps.fetchTimes.of(site.id).firstByteMs ?? 0;
    const latestMs = realLeadMs - PEERS_MARGIN_MS - 2 * originMs;
    const renewed = await this.#fill(site, name, stored, {
      source: stored.usedAt > 0 ? 'client' : source,
      askPeers: true,
      // A response of this age is not yet due for its own refresh.
      younger: { variant: name.variant, maxAgeMs: Math.floor(freshOnArrivalMs(stored) - 2 * leadMs) },
      // If the home PoP does not respond, time must remain for the origin.
      peersTimeoutMs: Math.max(realLeadMs / 2 + originMs, Math.min(PEERS_NEED_MS, latestMs)),
    });
    if (!renewed) return 'not-stored';
    return renewed.content === content ? 'unchanged' : 'changed';
  }

  async #load({ key16, variant }: VariantName): Promise<StoredResponse | undefined> {
    const { index } = this.#context.deps;
    const replica = (await index.load(key16)).find((held) => held.variant === variant);
    return replica && index.validity(replica) !== 'gone' ? this.#context.stored(replica) : undefined;
  }

  async #fill(
    site: Site,
    name: VariantName,
    stored: StoredResponse | undefined,
    how: Partial<FillRequest>,
  ): Promise<Replica | undefined> {
    const { via, deps } = this.#context;
    const fields = fieldsSelecting(name.variant);
    if (!fields || this.#fills.cacheability.wasNotReusable(name.key16) || isNeverCached(site, name.key))
      return undefined;
    const renewed = await this.#fills.complete(
      forRefresh(madeUpRequest(via, site, name, fields), stored, how),
    );
    if (renewed) this.watch(this.#context.stored(renewed, site), deps.demand.now());
    return renewed;
  }
}

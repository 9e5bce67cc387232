import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16 } from '../core/ids.ts';
import { type EntrySummary, SPARE, tagOf } from '../core/ports/entries.ts';
import type { Replica } from '../core/replica.ts';
import { SLICE_BYTES, type SlicePlace, sliceOf } from '../core/slices.ts';
import { Probation } from './probation.ts';
import type { ResourceNumbers } from './resource-numbers.ts';
import { SecondReplicas } from './second-replicas.ts';
import type { TrackedResources } from './tracked-resources.ts';
import type { Utility } from './utility.ts';

/** Half-life of the utility that a slice inherits from its file, ms. Slices of old versions must not keep it. */
const INHERITED_HALF_LIFE_MS = 6 * 3_600_000;

/** Time for which a slice that was read ahead counts as needed, ms, and the maximum number of such slices. */
const UNREAD_MS = 10_000;
const UNREAD_MAX = 4_096;

interface Ranked {
  readonly key16: Key16;
  readonly slice?: SlicePlace | undefined;
}

/** Ranks stored replicas for eviction from disk and from memory: the lowest goes first. Times are demand time, ms. */
export class EvictionUtility {
  /** Utility of the last evicted replica; undefined before the first eviction. */
  lastEvicted: number | undefined;
  /** Responses stored for clients since the last batch of requests. Without their requests, they would seem worthless. */
  readonly #uncounted = new Set<Key16>();
  readonly #tracked: TrackedResources;
  readonly #numbers: ResourceNumbers;
  readonly #utility: Utility;
  readonly #probation: Probation;
  readonly #secondReplicas = new SecondReplicas();
  /** Slices that a client of a location has not read yet, with the time when they were stored. */
  readonly #unread = new BoundedMap<Key16, number>(UNREAD_MAX);
  /** Slices that a child has begun to read, with that time. No request for them will be counted here. */
  readonly #passedOn = new BoundedMap<Key16, number>(UNREAD_MAX);

  constructor(tracked: TrackedResources) {
    this.#tracked = tracked;
    this.#numbers = tracked.numbers;
    this.#utility = tracked.utility;
    this.#probation = new Probation(tracked.stored.budgetBytes);
  }

  /** Latency that a stored byte of an entry saves, ms per second. */
  ofEntry(entry: EntrySummary, now: number): number {
    const { tag } = entry;
    const resource = this.#numbers.withTag(tag);
    if (resource !== undefined)
      return this.#inLocation(resource, this.#utility.utility(resource, now / 1000), now);
    // Do not count the other PoPs of this location as holders, because they rely on the owner to keep the file.
    const siblings = this.#tracked.policy.location?.siblingsFor(undefined) ?? [];
    const holders = this.#tracked.peers.likelyHolders?.(tag).filter((pop) => !siblings.includes(pop)) ?? [];
    const peer = this.#tracked.fetchTimes.nearest(holders);
    return this.#untracked(tag, this.#utility.savedPerByteOf(entry, peer, this.#tracked.originOf(undefined)));
  }

  /** Latency that a stored byte of a replica saves, ms per second; 0 if its resource is not tracked. */
  of(replica: Ranked, now: number): number {
    return this.#uncounted.has(replica.key16) ? Number.MAX_VALUE : this.#byDemand(replica, now);
  }

  #byDemand({ key16, slice }: Ranked, now: number): number {
    const resource = this.#numbers.find(key16);
    const own = resource === undefined ? 0 : this.#utility.utility(resource, now / 1000);
    const utility = slice ? own + this.#inherited(slice, now) : own;
    return resource === undefined
      ? this.#untracked(tagOf(key16), utility)
      : this.#inLocation(resource, utility, now);
  }

  /**
   * Like `of`, for the eviction of a large response. A file on probation keeps its place on disk, but displaces nothing from
   * memory. No other new file is protected, because more than the whole store can arrive before requests are counted.
   */
  onDisk(replica: Ranked, now: number): number {
    return this.#probation.has(replica.key16, now) ? Number.MAX_VALUE : this.#byDemand(replica, now);
  }

  /** Whether to store a file that its owner in this location has sent: if it is hot, or until space gets short. */
  admitsSecondReplica(key16: Key16, now: number): boolean {
    if (this.lastEvicted === undefined) return true;
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return false;
    return this.#asSecondReplica(resource, this.#utility.utility(resource, now / 1000), now) !== SPARE;
  }

  stored({ key, key16, size, site, source }: Replica, now: number): void {
    const resource = this.#tracked.use(key16, size, site);
    this.#tracked.storedAt[resource] = now;
    if (!this.#tracked.hasOtherOwner(resource)) this.#probation.add(key16, size, now);
    const isAwaited = now > (this.#passedOn.get(key16) ?? Number.NEGATIVE_INFINITY) + UNREAD_MS;
    if (source === 'client' && isAwaited) this.#uncounted.add(key16);
    // Do not count a slice as unread if it was just requested, because a client may have read it while it arrived.
    const isUnread = isAwaited && 1000 * this.#utility.counts.silence(resource, now / 1000) > UNREAD_MS;
    if (this.#tracked.policy.location?.siblings.length && isUnread && sliceOf(key))
      this.#unread.set(key16, now);
  }

  /** Ends the protection of the responses that were stored for clients, because their requests are counted now. */
  counted(): void {
    this.#uncounted.clear();
  }

  /** Ends the protection of a slice that was read ahead. */
  read(key16: Key16): void {
    this.#unread.delete(key16);
  }

  /** Ends the protection of a slice that was fetched for a child, which counts the request itself. */
  passedOn(key16: Key16, now: number): void {
    this.#passedOn.set(key16, now);
    this.#uncounted.delete(key16);
    this.#unread.delete(key16);
  }

  evicted(entry: EntrySummary, now: number): void {
    const resource = this.#numbers.withTag(entry.tag);
    if (resource === undefined) {
      // Record evictions of untracked entries too. In a large store, they are nearly all evictions, and show how long a
      // replica would stay.
      const utility = this.ofEntry(entry, now);
      this.lastEvicted = Math.max(0, utility);
      if (utility !== SPARE) this.#utility.retention.evicted(entry.idleMs / 1000, utility, now / 1000);
      return;
    }
    this.lastEvicted = this.#utility.savedPerByte(resource, now / 1000);
    const utility = this.#inLocation(resource, this.lastEvicted, now);
    // A spare replica is evicted first, so its age does not show how long others stay.
    if (utility === SPARE) {
      this.#utility.copies.evicted(resource);
      return;
    }
    this.#secondReplicas.evicted(utility);
    this.#utility.evicted(
      resource,
      (this.#tracked.storedAt[resource] || now - entry.idleMs) / 1000,
      now / 1000,
    );
  }

  #untracked(tag: number, utility: number): number {
    return this.#tracked.policy.location?.otherOwnerOf(tag, undefined) ? SPARE : utility;
  }

  /** Lowers the utility of a replica if its owner in this location has it too. */
  #inLocation(resource: number, utility: number, now: number): number {
    const key16 = this.#tracked.hasOtherOwner(resource) && this.#numbers.keyOf(resource);
    if (!key16 || this.#tracked.policy.location?.retained.has(key16)) return utility;
    const isAwaited = now < (this.#unread.get(key16) ?? Number.NEGATIVE_INFINITY) + UNREAD_MS;
    return isAwaited ? utility : this.#asSecondReplica(resource, utility, now);
  }

  #asSecondReplica(resource: number, utility: number, now: number): number {
    return this.#secondReplicas.utilityOf(utility, this.#utility.lastHour(resource, now / 1000));
  }

  /**
   * Returns the utility that a slice has from the demand for its file. The later the slice, the fewer clients reach it.
   */
  #inherited({ file, index, receivedAt }: SlicePlace, now: number): number {
    const resource = this.#numbers.find(file);
    if (resource === undefined) return 0;
    const perByte = this.#utility.utility(resource, now / 1000);
    if (perByte === Number.POSITIVE_INFINITY) return perByte;
    const share = 2 ** (Math.min(0, receivedAt - now) / INHERITED_HALF_LIFE_MS) / (index + 1);
    const isAwaited = index * SLICE_BYTES < (this.#tracked.extents.get(resource) ?? 0);
    return Math.max(
      share * perByte * Math.min(1, (this.#tracked.sizes[resource] ?? 0) / SLICE_BYTES),
      isAwaited ? this.#utility.anticipatedPerByte(resource) : 0,
    );
  }
}

import { isInFuture } from '../core/clock-steps.ts';
import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import { bytesToDepth, isSizeOfHead } from '../core/slices.ts';
import { DiurnalProfile, hourOf } from './diurnal-profile.ts';
import { type Counts, RING_BYTES, type RingName, Rings } from './rings.ts';
import { type ClientBits, clientsOf, follows, type Summary } from './summary.ts';

// The demand history is the input of the forecasts. In each epoch, every PoP sends a *summary* with its request counts
// for a time span, the *window* (`summary.ts`). The history adds them up per resource and client region.
//
// A time series is kept in *rings*: ring buffers of counts per minute, ten minutes and hour, addressed by a *slot*
// (`rings.ts`). Rings take much memory, so rarely requested resources have only totals. A file with 30 requests from
// Europe and 3 from Asia has rings for all requests and for Europe. Asia's series is estimated from the overall one.
//
// Times are in *demand time*, which is Unix time unless a log is replayed (`DemandClock`).

/** Default of `memory.history`. */
export const HISTORY_BYTES = 128 << 20;
/** Measured heap size of each kind of record, without rings. */
const RESOURCE_BYTES = 600;
const REGION_BYTES = 240;
const POP_BYTES = 130;
/** Shares of the memory budget for rings and for records. */
const RING_SHARE = 0.53;
const RECORD_SHARE = 0.44;
/** Minimum number of requests before a resource gets rings. */
const RESOURCE_RING_MIN = 4;
/** Minimum number of requests for a resource from one region before that region gets rings of its own. */
const REGION_RING_MIN = 24;
/** Version of the row format on disk. */
const FORMAT_VERSION = 2;
/** Half-life of the recent count, by which all limits rank, ms. A shorter one would be lowest just before a weekly peak. */
const RECENT_MS = 7 * 24 * 3_600_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;
/** Maximum number of evicted resources whose records wait to be deleted. */
const EVICTED_MAX = 65_536;
/** Maximum number of PoPs that send summaries. */
const SENDERS_MAX = 4096;
/** Number of PoPs that are kept per resource: those with the most recent requests. */
const POPS_MAX = 8;

/**
 * Approximates 2^(−elapsed / half), linearly between powers of two. Unlike `Math.pow`, it returns the same number on
 * every machine.
 */
export function fade(elapsed: number, half: number): number {
  if (elapsed <= 0) return 1;
  const halvings = elapsed / half;
  if (halvings >= 50) return 0;
  const whole = Math.floor(halvings);
  return (1 - (halvings - whole) / 2) / 2 ** whole;
}

/** Demand for one resource in one region. */
export interface RegionDemand {
  readonly region: RegionId;
  total: number;
  /** End of the first and of the last window with a request, demand time in ms. */
  first: number;
  last: number;
  /** Number of requests at time `last`, with a half-life of a week. */
  recent: number;
  /** Slot in the rings; -1 for none. */
  slot: number;
}

/** Returns the recent requests for a resource, or for it in a region, as they have faded by the time `at`. */
export const recentAt = ({ recent, last }: Pick<RegionDemand, 'recent' | 'last'>, at: number): number =>
  recent * fade(at - last, RECENT_MS);

/** Requests for a resource at one PoP. */
export interface PopDemand {
  readonly pop: PopId;
  /** End of the last window with a request, demand time in ms. */
  last: number;
  total: number;
}

/** Demand for one resource. */
export interface ResourceDemand {
  readonly key16: Key16;
  site: SiteId;
  /** For a sliced file, the bytes from its start that clients have read, rounded up. */
  size: number;
  /** `kind` is the class of content, and `group` a hash of the directory; see `SummaryResource`. */
  kind: number;
  group: number;
  /** Lower and upper half of the 64-bit bitmap that estimates the number of client networks; see `ClientBits`. */
  low: number;
  high: number;
  /** These four are as in `RegionDemand`, but for all regions together. */
  total: number;
  last: number;
  recent: number;
  slot: number;
  /** Both lists are replaced when they grow, because `push` would reserve room for 16 more. */
  regions: readonly RegionDemand[];
  /** PoPs with the most recent requests, at most `POPS_MAX`. */
  pops: readonly PopDemand[];
}

/** A resource with a time series that has had requests. */
export interface RequestedSeries extends Pick<ResourceDemand, 'key16' | 'site'> {
  /** Start of the last window with a request. */
  readonly since: number;
  readonly pops: readonly PopId[];
}

/** A record for the database. */
export type HistoryRow = readonly [key16: Key16, value: readonly unknown[]];

/**
 * The demand history of a cluster, from the summaries of all PoPs. For each resource it has totals, recent counts, the
 * number of clients, and time series if there are enough requests. Above a memory budget of `bytes`, it evicts the
 * resources with the lowest recent demand.
 */
export class History {
  readonly rings: Rings;
  /** The time of this PoP, if it is known. A series that reaches beyond it is cut there when it gets its next count. */
  now = Number.POSITIVE_INFINITY;
  readonly #recordBytesMax: number;
  #recordBytes = 0;
  readonly #resources = new Map<Key16, ResourceDemand>();
  readonly #windows = new Map<PopId, { sequence: number; to: number }>();
  readonly #profile = new DiurnalProfile();
  readonly #changed = new Set<ResourceDemand>();
  #evicted = new Set<Key16>();
  readonly #requestedSince = new Map<ResourceDemand, number>();

  constructor(bytes = HISTORY_BYTES) {
    this.rings = new Rings(Math.floor((bytes * RING_SHARE) / RING_BYTES));
    this.#recordBytesMax = Math.max(1 << 17, Math.floor(bytes * RECORD_SHARE));
  }

  get size(): number {
    return this.#resources.size;
  }

  get(key16: Key16): ResourceDemand | undefined {
    return this.#resources.get(key16);
  }

  resources(): IterableIterator<ResourceDemand> {
    return this.#resources.values();
  }

  /** The newest window of a PoP, for `validateSummary`. */
  newest(pop: PopId): { readonly sequence: number; readonly to: number } | undefined {
    return this.#windows.get(pop);
  }

  /** Adds the window of one PoP. Ignores it and returns false if it is not newer than the PoP's last one. */
  add(summary: Summary): boolean {
    const previous = this.#windows.get(summary.pop);
    if (previous !== undefined && !follows(summary, previous, this.now)) return false;
    if (previous === undefined && this.#windows.size >= SENDERS_MAX) return false;
    this.#windows.set(summary.pop, { sequence: summary.sequence, to: summary.to });
    this.count(summary);
    return true;
  }

  /** Adds requests of any time. */
  count(summary: Pick<Summary, 'pop' | 'from' | 'to' | 'resources'>): void {
    for (const row of summary.resources) {
      const { size, depth = 0 } = row;
      // A slice names a version, which may be gone by the next peak. Its file stands for it, with the depth.
      if (depth > 0 && !isSizeOfHead(size)) continue;
      const resource = this.#resource(row.key16, summary.to);
      resource.site = row.site;
      if (isSizeOfHead(size)) resource.size = Math.max(resource.size, size, bytesToDepth(depth));
      else if (size > 0) resource.size = size;
      if (row.kind !== 0) resource.kind = row.kind;
      if (row.group !== 0) resource.group = row.group;
      resource.low = (resource.low | row.clients[0]) >>> 0;
      resource.high = (resource.high | row.clients[1]) >>> 0;
      let all = 0;
      for (const { region, count } of row.regions) {
        all += count;
        this.#profile.add(region, summary.from, count);
        this.#bump(this.#region(resource, region, summary.to), count, summary, REGION_RING_MIN, resource);
      }
      this.#bump(resource, all, summary, RESOURCE_RING_MIN);
      this.#addPop(resource, summary, all);
      this.#changed.add(resource);
      if (resource.regions.some(({ slot }) => slot >= 0)) this.#requestedSince.set(resource, summary.from);
    }
  }

  /** Estimated number of client prefixes that requested a resource, at all PoPs. */
  clients(resource: ResourceDemand): number {
    return clientsOf([resource.low, resource.high] as ClientBits);
  }

  /**
   * Time series of a (resource, region) up to `now`, without buckets before `from`. A region without rings gets its
   * share of the resource's series, adjusted for the time of day. Undefined if the resource has no rings either.
   */
  series(key16: Key16, region: RegionId, name: RingName, now: number, from = 0): Counts | undefined {
    const resource = this.#resources.get(key16);
    const own = resource?.regions.find((known) => known.region === region);
    if (resource === undefined || own === undefined) return undefined;
    if (own.slot >= 0) return this.rings.read(own.slot, name, now, from);
    if (resource.slot < 0) return undefined;
    const shared = this.rings.read(resource.slot, name, now, from);
    const share = own.total / Math.max(1, resource.total);
    const shareAt = this.#shareAt(resource, region, share);
    const { start, stepMs } = shared;
    return {
      ...shared,
      values: shared.values.map((count, i) => count && count * shareAt(start + i * stepMs)),
    };
  }

  /** The (resource, region) pairs that have rings, in order of their first request. */
  *established(): IterableIterator<{ resource: ResourceDemand; region: RegionDemand }> {
    for (const resource of this.#resources.values()) {
      for (const region of resource.regions) if (region.slot >= 0) yield { resource, region };
    }
  }

  /** Number of records that wait for `takeChanged`. */
  get changedCount(): number {
    return this.#changed.size;
  }

  /** Returns changed records, earliest change first, until they have `seriesMax` series. Each has at least one. */
  takeChanged(seriesMax = Number.POSITIVE_INFINITY): HistoryRow[] {
    const rows: HistoryRow[] = [];
    let series = 0;
    for (const resource of this.#changed) {
      if (series >= seriesMax) break;
      series += 1 + resource.regions.filter(({ slot }) => slot >= 0).length;
      rows.push(this.#row(resource));
      this.#changed.delete(resource);
    }
    return rows;
  }

  /** Returns the resources that were evicted since the last call, whose records must be deleted. */
  takeEvicted(): Key16[] {
    const evicted = [...this.#evicted];
    this.#evicted = new Set();
    return evicted;
  }

  /** Returns the resources with a series that have had requests since the last call. */
  takeRequested(): RequestedSeries[] {
    const requested = [...this.#requestedSince].map(([{ key16, site, pops }, since]) => ({
      key16,
      site,
      since,
      pops: pops.map(({ pop }) => pop),
    }));
    this.#requestedSince.clear();
    return requested;
  }

  /** The newest window of each PoP. Must be stored with the rows. */
  windows(): [PopId, number, number][] {
    return [...this.#windows].map(([pop, { sequence, to }]) => [pop, sequence, to]);
  }

  /** Restores the results of `takeChanged` and `windows`. Returns the number of invalid rows, which are skipped. */
  restore(rows: Iterable<HistoryRow>, windows: readonly (readonly [PopId, number, number])[] = []): number {
    let invalid = 0;
    for (const [pop, sequence, to] of windows) this.#windows.set(pop, { sequence, to });
    for (const [key16, value] of rows) if (!this.#restoreRow(key16, value)) invalid += 1;
    return invalid;
  }

  #addPop(resource: ResourceDemand, { pop, to }: Pick<Summary, 'pop' | 'to'>, count: number): void {
    const { pops } = resource;
    const known = pops.find((one) => one.pop === pop);
    if (known !== undefined) {
      known.last = isInFuture(known.last, this.now) ? to : Math.max(known.last, to);
      known.total += count;
      return;
    }
    const added = { pop, last: to, total: count };
    if (pops.length < POPS_MAX) {
      resource.pops = pops.concat(added);
      this.#recordBytes += POP_BYTES;
      return;
    }
    const oldest = Math.min(...pops.map(({ last }) => last));
    resource.pops = pops.with(
      pops.findIndex(({ last }) => last === oldest),
      added,
    );
  }

  #resource(key16: Key16, at: number): ResourceDemand {
    const known = this.#resources.get(key16);
    if (known !== undefined) return known;
    if (this.#recordBytes >= this.#recordBytesMax) this.#evict(at);
    this.#recordBytes += RESOURCE_BYTES;
    const resource: ResourceDemand = {
      key16,
      site: '' as SiteId,
      size: 0,
      kind: 0,
      group: 0,
      low: 0,
      high: 0,
      total: 0,
      last: at,
      recent: 0,
      slot: -1,
      regions: [],
      pops: [],
    };
    this.#resources.set(key16, resource);
    this.#evicted.delete(key16);
    return resource;
  }

  #region(resource: ResourceDemand, region: RegionId, at: number): RegionDemand {
    let known = resource.regions.find((one) => one.region === region);
    if (known === undefined) {
      known = { region, total: 0, first: at, last: at, recent: 0, slot: -1 };
      resource.regions = resource.regions.concat(known);
      this.#recordBytes += REGION_BYTES;
    }
    known.first = Math.min(known.first, at);
    return known;
  }

  #bump(
    demand: ResourceDemand | RegionDemand,
    count: number,
    { from, to }: Pick<Summary, 'from' | 'to'>,
    ringMin: number,
    whole?: ResourceDemand,
  ): void {
    const now = Math.max(this.now, to);
    if (isInFuture(demand.last, now)) {
      demand.last = now;
      if (demand.slot >= 0) this.rings.cut(demand.slot, now);
    }
    demand.recent = recentAt(demand, to) + count * fade(demand.last - to, RECENT_MS);
    demand.last = Math.max(demand.last, to);
    demand.total += count;
    if (demand.slot < 0 && demand.total >= ringMin) {
      demand.slot = this.#slot(to);
      // Estimate the region's earlier requests from those of the resource, so that its series does not begin with
      // zeros.
      if (demand.slot >= 0 && 'region' in demand && whole !== undefined && whole.slot >= 0) {
        const share = (demand.total - count) / Math.max(1, whole.total);
        this.rings.copy(whole.slot, demand.slot, this.#shareAt(whole, demand.region, share));
      }
    }
    if (demand.slot < 0) return;
    // Spread the requests evenly over the minutes of the window.
    let added = 0;
    for (let at = from; at < to;) {
      const end = Math.min(to, (Math.floor(at / MINUTE_MS) + 1) * MINUTE_MS);
      const upTo = Math.floor((count * (end - from)) / (to - from));
      if (upTo > added) this.rings.add(demand.slot, at, upTo - added);
      added = upTo;
      at = end;
    }
  }

  /** The share of a region in the requests for a resource at a certain time, if its mean share is `share`. */
  #shareAt({ regions }: ResourceDemand, region: RegionId, share: number): (at: number) => number {
    const ratio = this.#profile.ratios(regions, region);
    return (at) => Math.min(1, share * ratio(hourOf(at)));
  }

  /** Allocates a slot. If all are in use, closes a sixteenth of them, those with the lowest recent demand. */
  #slot(at: number): number {
    const free = this.rings.open();
    if (free >= 0) return free;
    const owners: { slot: number; last: number; recent: number }[] = [];
    for (const resource of this.#resources.values()) {
      if (resource.slot >= 0) owners.push(resource);
      for (const region of resource.regions) if (region.slot >= 0) owners.push(region);
    }
    owners.sort((a, b) => recentAt(a, at) - recentAt(b, at) || a.slot - b.slot);
    for (const owner of owners.slice(0, Math.ceil(owners.length / 16))) {
      this.rings.close(owner.slot);
      owner.slot = -1;
    }
    return this.rings.open();
  }

  /** Evicts the eighth of all resources with the lowest recent demand. */
  #evict(at: number): void {
    const all = [...this.#resources.values()].map((resource) => ({
      resource,
      recent: recentAt(resource, at),
    }));
    all.sort(
      (a, b) =>
        a.recent - b.recent ||
        a.resource.last - b.resource.last ||
        (a.resource.key16 < b.resource.key16 ? -1 : 1),
    );
    for (const { resource } of all.slice(0, Math.ceil(all.length / 8))) {
      if (resource.slot >= 0) this.rings.close(resource.slot);
      for (const region of resource.regions) if (region.slot >= 0) this.rings.close(region.slot);
      this.#resources.delete(resource.key16);
      this.#changed.delete(resource);
      this.#requestedSince.delete(resource);
      if (this.#evicted.size < EVICTED_MAX) this.#evicted.add(resource.key16);
      const { regions, pops } = resource;
      this.#recordBytes -= RESOURCE_BYTES + regions.length * REGION_BYTES + pops.length * POP_BYTES;
    }
  }

  #row(r: ResourceDemand): HistoryRow {
    const ring = (slot: number) => (slot < 0 ? [] : this.rings.save(slot));
    return [
      r.key16,
      [
        FORMAT_VERSION,
        r.site,
        [r.size, r.kind, r.group, r.low, r.high, r.total, r.last, r.recent],
        ring(r.slot),
        r.regions.map((d) => [d.region, [d.total, d.first, d.last, d.recent], ring(d.slot)]),
        r.pops.map((p) => [p.pop, p.last, p.total]),
      ],
    ];
  }

  /** Returns false if the row is invalid. */
  #restoreRow(key16: Key16, value: readonly unknown[]): boolean {
    const [version, site, numbers, ring, regions, pops] = value as [number, SiteId, ...unknown[][]];
    if (version !== FORMAT_VERSION || typeof site !== 'string') return false;
    if (!isNumbers(numbers, 8) || !isNumbers(ring, 0) || !Array.isArray(regions) || !Array.isArray(pops))
      return false;
    const [size, kind, group, low, high, total, last = 0, recent] = numbers;
    const resource = this.#resource(key16, last);
    Object.assign(resource, { site, size, kind, group, low, high, total, last, recent });
    const open = (saved: readonly number[]): number => {
      const slot = saved.length > 0 ? this.#slot(last) : -1;
      if (slot >= 0) this.rings.load(slot, saved);
      return slot;
    };
    resource.slot = open(ring);
    for (const one of regions) {
      const [region, n, saved] = one as [RegionId, unknown, unknown];
      if (typeof region !== 'string' || !isNumbers(n, 4) || !isNumbers(saved, 0)) continue;
      const [total, first = 0, last, recent] = n;
      const demand = this.#region(resource, region, first);
      Object.assign(demand, { total, first, last, recent });
      demand.slot = open(saved);
      if (demand.slot < 0) continue;
      const hours = this.rings.read(demand.slot, 'hour', demand.last + HOUR_MS);
      this.#profile.replay(region, hours);
      // Up to 0.8.0, the stored count had a half-life of three hours. Each request of the last week counts at least half.
      demand.recent = Math.max(
        demand.recent,
        hours.values.slice(-7 * 24).reduce((sum, one) => sum + one / 2, 0),
      );
      resource.recent = Math.max(resource.recent, recentAt(demand, resource.last));
    }
    for (const one of pops.slice(0, POPS_MAX)) {
      const [pop, ...numbers] = one as [PopId, ...unknown[]];
      if (typeof pop !== 'string' || !isNumbers(numbers, 2)) continue;
      const [last = 0, total = 0] = numbers;
      this.#addPop(resource, { pop, to: last }, total);
    }
    return true;
  }
}

function isNumbers(value: unknown, atLeast: number): value is number[] {
  return Array.isArray(value) && value.length >= atLeast && value.every((n) => Number.isFinite(n));
}

import type { Key16, SiteId } from '../core/ids.ts';
import { SPEEDS } from './decaying-counts.ts';
import { type LearnedDemand, type ServedResource, TRANSFERRED_MAX } from './demand-transfer.ts';
import { weightsOf } from './rate-weights.ts';
import type { WarmKind } from './replication-accounts.ts';
import { isSweep } from './sightings.ts';
import type { TrackedResources } from './tracked-resources.ts';
import type { ReplicationOrder } from './utility.ts';

/** Time after a purge in which summaries and forecasts still show the requests before it, ms. */
const AFTER_PURGE_MS = 120_000;

/** A resource that warming has chosen. It enters the accounts only when its fetch begins, which may be much later. */
export interface WarmOrder extends Pick<ReplicationOrder, 'chance'> {
  readonly key16: Key16;
  readonly kind: WarmKind;
  /** Includes the slices that are replicated with a head. */
  readonly size: number;
}

/** The part of `ReplicaUtility` that serves warming, after a purge and at a new PoP. Times are demand time, ms. */
export class ReplicaWarming {
  /** Resources that wait to be chosen or fetched. Replicating them for demand would preempt that, and cost trust. */
  readonly queued = new Set<Key16>();
  readonly #tracked: TrackedResources;
  readonly #sitesPurgedAt = new Map<SiteId, number>();

  constructor(tracked: TrackedResources) {
    this.#tracked = tracked;
  }

  /** Records that a purge has removed a replica, or made it stale. Returns whether its demand is known. */
  purged(key16: Key16, now: number): boolean {
    const resource = this.#tracked.numbers.find(key16);
    if (resource !== undefined) this.#tracked.utility.purged(resource, now / 1000);
    return resource !== undefined;
  }

  /** Records a purge by prefix or surrogate key. It may match resources that this PoP has never stored. */
  purgedMany(site: SiteId, now: number): void {
    this.#sitesPurgedAt.set(site, now);
  }

  isJustPurged(site: SiteId | undefined, now: number): boolean {
    const purgedAt = site && this.#sitesPurgedAt.get(site);
    return typeof purgedAt === 'number' && now < purgedAt + AFTER_PURGE_MS;
  }

  isLikely(key16: Key16, now: number): boolean {
    const resource = this.#tracked.numbers.find(key16);
    return resource !== undefined && this.#tracked.utility.isWorthWarming(resource, now / 1000);
  }

  /** Yields the resources that were requested most recently. */
  *recent(): Generator<Key16> {
    const { numbers } = this.#tracked;
    for (const resource of numbers.recent()) yield numbers.keyOf(resource)!;
  }

  /** See `Utility.warm`. `candidates`: the size of each replica, or 0 for that of the response. */
  choose(kind: WarmKind, candidates: ReadonlyMap<Key16, number>, now: number): WarmOrder[] {
    const { numbers, sizes, utility } = this.#tracked;
    const keyOf = (resource: number) => numbers.keyOf(resource)!;
    const sizeOf = (resource: number) => candidates.get(keyOf(resource)) || (sizes[resource] ?? 0);
    const resources = [...candidates.keys()].flatMap((key16) => numbers.find(key16) ?? []);
    return utility
      .warm(kind, resources, now / 1000, sizeOf)
      .map(({ resource, chance }) => ({ key16: keyOf(resource), kind, chance, size: sizeOf(resource) }));
  }

  /** Returns the most requested resources, for a new PoP. */
  demand(isAllowed: (site: SiteId) => boolean, nowMs: number): LearnedDemand {
    const { numbers, sizes, sites, cluster, utility } = this.#tracked;
    const now = nowMs / 1000;
    const [all, own] = [new Float64Array(SPEEDS), new Float64Array(SPEEDS)];
    const ranked = [...numbers.recent()].flatMap((resource) => {
      const site = sites[resource];
      cluster.counts.read(resource, now, all);
      utility.counts.read(resource, now, own);
      const [inCluster = 0, here = 0] = [all.at(-1), own.at(-1)];
      const requests = Math.max(inCluster, here);
      if (requests === 0 || (site !== undefined && !isAllowed(site))) return [];
      // Use this PoP's counts if they are higher, because those of the cluster lack the requests of the current epoch.
      return { resource, requests, counts: here > inCluster ? utility.counts : cluster.counts };
    });
    const fields = new Float32Array(1 + SPEEDS);
    const resources = ranked
      .sort((a, b) => b.requests - a.requests)
      .slice(0, TRANSFERRED_MAX)
      .map(({ resource, counts }) => {
        counts.save(resource, now, fields, 0);
        return {
          key16: numbers.keyOf(resource)!,
          size: sizes[resource] ?? 0,
          silence: fields[0] ?? 0,
          counts: [...fields.subarray(1)],
        };
      });
    return { weights: [...weightsOf([utility.weights.sums])], resources };
  }

  /** Returns the resources with the most expected requests here, for a PoP that takes over clients. */
  served(isWanted: (key16: Key16, site: SiteId) => boolean, now: number): ServedResource[] {
    const { numbers, sizes, sites, soleClients, utility } = this.#tracked;
    const recent = [...numbers.recent()];
    const requested = recent.filter((resource) => utility.counts.has(resource)).length;
    // Skip the files that a crawler swept, because it does not come back for them. Detect the sweep here, because it
    // can overload this PoP before any summary has shown it.
    return [...Map.groupBy(recent, (resource) => soleClients[resource])]
      .flatMap(([client, files]) => (client && isSweep(files.length, requested) ? [] : files))
      .flatMap((resource) => {
        const key16 = numbers.keyOf(resource)!;
        const site = sites[resource];
        if (site === undefined || !isWanted(key16, site)) return [];
        return { key16, site, size: sizes[resource] ?? 0, rate: utility.expected(resource, now / 1000) };
      })
      .sort((a, b) => b.rate - a.rate)
      .slice(0, TRANSFERRED_MAX);
  }

  /** Expects the requests of clients that move here. Returns what to fetch for them. */
  inherit(served: readonly ServedResource[], now: number): WarmOrder[] {
    const { utility } = this.#tracked;
    for (const { key16, site, size, rate } of served.toReversed())
      utility.inherit(this.#tracked.use(key16, size, site), rate, now / 1000);
    return this.choose('handover', new Map(served.map(({ key16 }) => [key16, 0])), now);
  }

  /** Takes over the demand that a cluster of `pops` had before this PoP joined. */
  learn({ weights, resources }: LearnedDemand, pops: number, now: number): void {
    const { cluster, utility } = this.#tracked;
    utility.weights.replace(Float64Array.from(weights));
    cluster.pops = pops;
    // Restore the most requested resources last, so that they stay if this PoP cannot track all.
    for (const { key16, size, silence, counts } of resources.toReversed())
      cluster.counts.restore(
        this.#tracked.use(key16, size),
        now / 1000,
        Float32Array.of(silence, ...counts),
        0,
      );
  }
}

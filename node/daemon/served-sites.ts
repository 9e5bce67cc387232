import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { Instant, SiteHistory } from '../../protocol/sites/periods.ts';
import type { Edge } from '../http/edge.ts';
import type { ClusterFronts } from '../http/front/cluster-fronts.ts';
import { SITE_PERIODS } from '../storage/site-periods.ts';
import type { ClockWatch } from './clock-watch.ts';
import type { PopBase } from './pop-base.ts';
import { withNewRules } from './rule-changes.ts';

/** Pause after a failure of the store, ms. */
const RETRY_MS = 60_000;

interface Parts extends Pick<PopBase, 'operator' | 'sites' | 'store' | 'waits'> {
  readonly clockWatch: ClockWatch;
  readonly edge: Edge;
  readonly fronts: ClusterFronts;
}

/** Sets the sites with which a PoP serves clients: those of its charter, or those of a canary. */
export class ServedSites {
  readonly #pop: Parts;
  readonly #world: World;
  #saved = Promise.resolve();
  #changes = 0;
  #following = Promise.resolve();
  #cancelRetry: (() => void) | undefined;
  #isStopped = false;

  constructor(pop: Parts, world: World) {
    this.#pop = pop;
    this.#world = world;
  }

  /** Resolves when the periods of the last change are on disk. Never rejects. */
  get saved(): Promise<void> {
    return this.#saved;
  }

  /** Serves the sites of the charter, and sets aside or drops the stored responses that do not fit them. */
  obey(): void {
    const { operator, store } = this.#pop;
    const { sites, version } = operator.charters.current();
    // A change must come after all stored responses, also after those that a wrong clock has dated.
    const changed = store.trust.periods.follow(sites, version, this.#instant(this.#pop.clockWatch.latest));
    this.#replace(sites);
    void store.obey();
    this.#save(changed);
    this.followClock();
  }

  /**
   * Moves the changes of sites that are dated in the future to now. Until then, new responses count as older than them,
   * and may be no hits. The responses that they have set aside, and whose dates would no longer say so, are deleted first.
   */
  followClock(): void {
    this.#changes += 1;
    this.#following = this.#following
      .then(() => this.#setBack())
      .catch((error: unknown) => {
        if (this.#isStopped) return;
        const { log, clock } = this.#world;
        log.warn('responses with wrong dates could not be deleted', { code: codeOf(error) });
        this.#cancelRetry?.();
        this.#cancelRetry = clock.after(RETRY_MS, () => this.followClock());
      });
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancelRetry?.();
    return this.#following.then(() => this.#saved);
  }

  async #setBack(): Promise<void> {
    const { operator, store } = this.#pop;
    const { clock, demand } = this.#world;
    const { periods } = store.trust;
    const now = this.#instant(clock.now());
    if (this.#isStopped || !periods.changesAfter(now)) return;
    const changes = this.#changes;
    let latest = now.real;
    const wouldReturn = (replica: Replica): boolean => {
      if (periods.wouldReturn(replica, now)) return true;
      const requestedAt = now.real + (replica.requestedAt - now.demand) / demand.speed;
      latest = Math.max(latest, requestedAt, replica.provenance?.acceptedAt ?? 0);
      return false;
    };
    await store.replicas.loaded;
    for await (const _ of store.replicas.deleteWhere(wouldReturn)) {
      if (this.#isStopped) return;
      await sleep(clock, 0);
    }
    // A change or a step in the meantime has queued another round.
    if (changes !== this.#changes) return;
    // An absent disk may have such responses too.
    store.disks.roster?.forgetAbsent();
    this.#pop.clockWatch.lowerTo(latest);
    this.#save(periods.setBack(now));
    store.trust.update(operator.revocations.revoked);
  }

  #instant(real: number): Instant {
    return { real, demand: this.#world.demand.at(real) };
  }

  #save(histories: readonly (readonly [SiteId, SiteHistory])[]): void {
    if (histories.length === 0) return;
    const { store } = this.#pop;
    const { log } = this.#world;
    const writes = histories.map(([key, value]) => ({ type: 'put' as const, key, value }));
    this.#saved = this.#saved
      .then(() => store.database.table(SITE_PERIODS).batch(writes, { sync: true }))
      .catch((error: unknown) =>
        log.warn('the time of a change could not be stored', { code: codeOf(error) }),
      );
  }

  /** Serves the sites of a canary, or without them those of the charter. DNS, certificates and peers see no canary. */
  try(sites: readonly Site[] | undefined): void {
    if (sites) this.#replace(sites);
    else this.obey();
  }

  #replace(next: readonly Site[]): void {
    const { operator, sites, store, waits, edge, fronts } = this.#pop;
    const previous = sites.all;
    sites.replace({ sites: next });
    for (const { id } of previous.filter((site) => !isDeepStrictEqual(site, sites.ofId(site.id)))) {
      waits.forget(id);
      edge.checks.forget(id);
    }
    store.trust.update(operator.revocations.revoked);
    const reruled = withNewRules(previous, next);
    for (const { id } of reruled) edge.rulesChanged(id);
    if (reruled.length > 0) fronts.own?.leases.purgeAllDownstream();
  }
}

import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Edge } from '../http/edge.ts';
import type { ClusterFronts } from '../http/front/cluster-fronts.ts';
import { SITE_PERIODS } from '../storage/site-periods.ts';
import type { PopBase } from './pop-base.ts';
import { withNewRules } from './rule-changes.ts';

interface Parts extends Pick<PopBase, 'operator' | 'sites' | 'store' | 'waits'> {
  readonly edge: Edge;
  readonly fronts: ClusterFronts;
}

/** Sets the sites with which a PoP serves clients: those of its charter, or those of a canary. */
export class ServedSites {
  readonly #pop: Parts;
  readonly #world: World;
  #saved = Promise.resolve();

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
    const { clock, demand, log } = this.#world;
    const { sites, version } = operator.charters.current();
    const writes = store.trust.periods
      .follow(sites, version, { real: clock.now(), demand: demand.now() })
      .map(([key, value]) => ({ type: 'put' as const, key, value }));
    this.#replace(sites);
    void store.obey();
    if (writes.length === 0) return;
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

import { isDeepStrictEqual } from 'node:util';
import type { Actors } from '../../actors/supervision/actors.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Edge } from '../http/edge.ts';
import type { ClusterFronts } from '../http/front/cluster-fronts.ts';
import type { PopBase } from './pop-base.ts';
import { withNewRules } from './rule-changes.ts';
import { forgetKeyRules, purgeChangedSites } from './site-purges.ts';

interface Parts extends Pick<PopBase, 'operator' | 'sites' | 'store' | 'waits'> {
  readonly actors: Actors;
  readonly edge: Edge;
  readonly fronts: ClusterFronts;
}

/** Sets the sites with which a PoP serves clients: those of its charter, or those of a canary. */
export class ServedSites {
  readonly #pop: Parts;
  readonly #log: Log;
  #purged = Promise.resolve();

  constructor(pop: Parts, log: Log) {
    this.#pop = pop;
    this.#log = log;
  }

  /** Resolves when the purges that the last change needs have been issued. Never rejects. */
  get purged(): Promise<void> {
    return this.#purged;
  }

  /** Serves the sites of the charter, and drops or purges the stored responses that they outdate. */
  obey(): void {
    const { operator, store, actors } = this.#pop;
    const { sites } = operator.charters.current();
    this.#replace(sites);
    void store.obey();
    this.#queue(() => purgeChangedSites(sites, store, actors.notices));
  }

  /** Serves the sites of a canary, or without them those of the charter. DNS, certificates and peers see no canary. */
  try(sites: readonly Site[] | undefined): void {
    const { operator, store } = this.#pop;
    if (sites) {
      this.#replace(sites);
      this.#queue(() => forgetKeyRules(operator.charters.current().sites, sites, store));
    } else this.obey();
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

  #queue(work: () => Promise<void>): void {
    this.#purged = this.#purged.then(work).catch((error: unknown) => {
      this.#log.warn('a site with new keys or origins could not be purged', { code: codeOf(error) });
    });
  }
}

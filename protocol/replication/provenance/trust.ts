import { type Site, siteAllows } from '../../cluster/charter/charter.ts';
import type { Revocation } from '../../cluster/membership/revocation.ts';
import type { PopId, SiteId } from '../../core/ids.ts';
import type { NamedPop, Replica } from '../../core/replica.ts';
import { effectiveRulesOfKey, fitsConfig } from '../../sites/effective-rules.ts';
import { SitePeriods } from '../../sites/periods.ts';
import { isTainted } from './tainted.ts';

/** Decides whether the PoPs that vouch for a replica suffice, under the current charter and revocations. */
export class Trust {
  onUpdate: () => void = () => undefined;
  readonly periods: SitePeriods;
  readonly #siteOf: (id: SiteId) => Site | undefined;
  #revokedSince: ReadonlyMap<PopId, number> = new Map();
  #generation = 0;

  constructor(siteOf: (id: SiteId) => Site | undefined, periods = new SitePeriods()) {
    this.periods = periods;
    this.#siteOf = siteOf;
  }

  /** Increases whenever the results of `accepts` may change. */
  get generation(): number {
    return this.#generation;
  }

  /** Call this after each change of the revocations, the charter or the periods. */
  update(revoked: readonly Revocation[]): void {
    this.#revokedSince = new Map(revoked.map(({ pop, since = 0 }) => [pop, since]));
    this.#generation += 1;
    this.onUpdate();
  }

  isRevoked(pop: PopId): boolean {
    return this.#revokedSince.has(pop);
  }

  /** Whether what was accepted from a PoP at a time, Unix ms, is still trusted. */
  wasCredible(pop: PopId, acceptedAt: number): boolean {
    return acceptedAt < (this.#revokedSince.get(pop) ?? Number.POSITIVE_INFINITY);
  }

  /** Whether the current rules would fetch a resource as its replica or ticket states. */
  hasCurrentConfigHash({
    site: id,
    key,
    configHash = '',
  }: Pick<Replica, 'site' | 'key' | 'configHash'>): boolean {
    const site = this.#siteOf(id);
    return !site || fitsConfig(effectiveRulesOfKey(site, key), configHash);
  }

  /** See `tainted.ts`. */
  isTainted(replica: Replica): boolean {
    return isTainted(replica, this.#siteOf(replica.site));
  }

  /** Whether a replica may be used without comparing it with the origin. */
  accepts(replica: Pick<Replica, 'site' | 'key' | 'configHash' | 'provenance'>): boolean {
    const { site: id, provenance } = replica;
    if (!this.hasCurrentConfigHash(replica)) return false;
    if (!provenance) return true;
    const site = this.#siteOf(id);
    if (!site || site.verify === 'origin') return false;
    const { sources, witnesses, acceptedAt } = provenance;
    // The time of acceptance counts, because a compromised PoP can backdate its signatures.
    const isCredible = ({ pop, name }: NamedPop) =>
      siteAllows(site, name) && this.wasCredible(pop, acceptedAt);
    const credible = [sources, witnesses].filter((pops) => pops.length > 0 && pops.every(isCredible));
    return credible.length >= (site.verify === 'two' ? 2 : 1);
  }
}

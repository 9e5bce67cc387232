import { versionOf } from '../../world/origin.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker, type RequestedPurge, type Scene, type Served } from '../facts.ts';
import { STRICT_HOST } from '../operator.ts';

/** Oldest version that may still be served, and the virtual time (ms) from which this applies. */
interface Floor {
  readonly version: number;
  readonly since: number;
}

/**
 * Checks that a PoP never serves a version whose purge it has acknowledged, even after a crash. Also checks that it
 * revalidates responses of sites with the rule `revalidate` from its start until it has reconciled purges.
 */
export class StaleChecker implements Checker {
  readonly name = 'stale';
  readonly #floors = new Map<SimulatedPop, Map<string, Floor[]>>();
  /** Versions at the origin when each PoP last started. */
  readonly #atStart = new Map<SimulatedPop, ReadonlyMap<string, number>>();
  readonly #scene: () => Scene;

  constructor(scene: () => Scene) {
    this.#scene = scene;
  }

  started(pop: SimulatedPop): void {
    this.#atStart.set(pop, new Map(this.#scene().resources.map(({ key, version }) => [key, version])));
  }

  acknowledged(pop: SimulatedPop, { floors, soft }: RequestedPurge): void {
    // After a soft purge, a response may still be served stale on error.
    if (soft) return;
    const own = this.#floors.get(pop) ?? new Map<string, Floor[]>();
    this.#floors.set(pop, own);
    const since = this.#scene().now;
    for (const [key, version] of floors) own.set(key, [...(own.get(key) ?? []), { version, since }]);
  }

  served({ pop, resource, startedAt, status, body, reconciled, cacheStatus }: Served): void {
    if (status !== 200) return;
    const version = versionOf(resource, body) ?? 0;
    const said = `PoP ${pop.index} served version ${version} of ${resource.key} (${cacheStatus})`;
    for (const floor of this.#floors.get(pop)?.get(resource.key) ?? [])
      if (floor.since <= startedAt && version < floor.version)
        throw new Broken(this.name, `${said}, though it had acknowledged a purge below ${floor.version}`);
    const { originFailed } = this.#scene();
    if (reconciled || originFailed || !resource.key.startsWith(STRICT_HOST)) return;
    const least = this.#atStart.get(pop)?.get(resource.key) ?? 0;
    if (version < least)
      throw new Broken(this.name, `${said}, not reconciled since it started, when ${least} was current`);
  }
}

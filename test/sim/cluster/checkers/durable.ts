import { FULL_MESH } from '../../../../protocol/cluster/membership/topology.ts';
import { key16Of, type ResourceKey } from '../../../../protocol/core/ids.ts';
import type { OriginResource } from '../../world/origin.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker, type RequestedPurge, type Scene } from '../facts.ts';

/**
 * Checks that a purge that a PoP has acknowledged is still in effect there after a crash. If its disk has lost the purge,
 * the PoP must report that until it has repaired the loss.
 */
export class DurableChecker implements Checker {
  readonly name = 'durable';
  readonly #acknowledged = new Map<SimulatedPop, Set<string>>();
  readonly #scene: () => Scene;

  constructor(scene: () => Scene) {
    this.#scene = scene;
  }

  acknowledged(pop: SimulatedPop, { floors }: RequestedPurge): void {
    const keys = this.#acknowledged.get(pop) ?? new Set();
    this.#acknowledged.set(pop, keys);
    for (const key of floors.keys()) keys.add(key);
  }

  running(pop: SimulatedPop): void {
    if (!pop.running?.store.notices.damaged) this.#check(pop);
    else if (!pop.hasLostWrites)
      throw new Broken(this.name, `PoP ${pop.index} reports a loss on a sound disk`);
  }

  sampled({ members }: Scene): void {
    for (const pop of members) if (pop.hasLostWrites) this.running(pop);
  }

  unsettled({ members, honest }: Scene): string | undefined {
    // A repair waits 30 s for PoPs that are not connected, which would make these histories much longer.
    const reachesAll = members.length === honest.length && members.length <= FULL_MESH;
    for (const { index, running } of members) {
      if (running?.store.notices.writeFailure) return `PoP ${index} still reports a failing disk`;
      if (reachesAll && running?.store.notices.damaged) return `PoP ${index} has not repaired its purges`;
    }
    return undefined;
  }

  #check(pop: SimulatedPop): void {
    const keys = this.#acknowledged.get(pop);
    const forgotten = this.#scene().resources.find((one) => keys?.has(one.key) && !isPurged(pop, one));
    if (forgotten)
      throw new Broken(this.name, `PoP ${pop.index} has forgotten the purges of ${forgotten.key}`);
  }
}

function isPurged({ running }: SimulatedPop, { key: text, tags }: OriginResource): boolean {
  const key = text as ResourceKey;
  const site = running?.sites.ofKey(key);
  if (!running || !site) return true;
  const resource = { key, key16: key16Of(key, site.secret), site: site.id, tags };
  return running.store.purges.covers(new Map(), resource) !== 'valid';
}

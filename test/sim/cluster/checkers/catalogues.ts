import type { Key16 } from '../../../../protocol/core/ids.ts';
import type { Checker, Scene } from '../facts.ts';

/** Checks that PoPs eventually agree on the version of each resource, and know which peers store it. */
export class CatalogueChecker implements Checker {
  readonly name = 'catalogues';
  readonly #keys: ReadonlyMap<string, Key16>;

  constructor(keys: ReadonlyMap<string, Key16>) {
    this.#keys = keys;
  }

  unsettledWhenIdle({ members, comparable }: Scene): string | undefined {
    if (!comparable) return undefined;
    for (const [key, key16] of this.#keys) {
      const [contents, stamps] = [new Map<string, number>(), new Map<string, number>()];
      for (const { index, running } of members) {
        const version = running?.store.replicas.catalogue.versions.get(key16);
        if (!version) continue;
        contents.set(version.content, index);
        // A PoP announces only the versions that it stamped itself. The stamp of a PoP that has left may therefore have
        // reached only some members, which is harmless as long as they agree on the blob.
        const { time, pop } = version.stamp;
        if (members.some(({ id }) => id === pop)) stamps.set(`${time} ${pop}`, index);
      }
      for (const differing of [contents, stamps])
        if (differing.size > 1)
          return `PoPs ${[...differing.values()].join()} differ on the version of ${key}`;
      const holding = new Set(
        members.filter(({ running }) => {
          const own = running?.store.replicas;
          return own?.get(key16).some((replica) => own.validity(replica) === 'valid');
        }),
      );
      // Small responses are not announced before their first use, and may stay announced after they have left memory.
      const stored = new Set(
        members.filter(({ running }) => {
          const own = running?.store.replicas;
          const isTold = own?.catalogue.versions.get(key16) !== undefined;
          return own?.catalogue.has(key16) && (!isTold || own.get(key16).length === 0);
        }),
      );
      for (const pop of members) {
        const connected = pop.running?.peers.connected() ?? [];
        const said = new Set(pop.running?.store.replicas.holders(key16, connected));
        for (const other of members) {
          if (other === pop || !connected.includes(other.id) || stored.has(other)) continue;
          // Until a PoP has repaired lost purges, its replicas are stale but stay announced.
          if (other.running?.store.notices.damaged) continue;
          if (holding.has(other) === said.has(other.id)) continue;
          return `PoP ${pop.index} is wrong about ${key} at PoP ${other.index}, which ${holding.has(other) ? 'holds it' : 'does not'}`;
        }
      }
    }
    return undefined;
  }
}

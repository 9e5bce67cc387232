import { Topology } from '../../../protocol/cluster/membership/topology.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { mean } from '../statistics.ts';

/** Target, minimum and maximum degree of a mesh: the defaults of gossipsub. */
const MESH = 6;
const MESH_LOW = 4;
const MESH_HIGH = 12;
/** Minimum number of outbound connections in a mesh. */
const MESH_DIALLED = 2;

/** Connections between PoPs, and the subset that carries gossip. */
export interface Overlay {
  /** Peers of each PoP. Dialing on demand adds to them. */
  readonly links: readonly Set<number>[];
  readonly mesh: readonly ReadonlySet<number>[];
}

/** Returns the peers of each PoP in the daemon's topology. */
export function linksOf(pops: readonly PopId[]): Set<number>[] {
  const links = Topology.among(pops);
  const indices = new Map(pops.map((pop, index) => [pop, index]));
  return pops.map((pop) => new Set([...links.of(pop)].map((other) => indices.get(other)!)));
}

/**
 * Builds the mesh of one topic as gossipsub 1.2 does. A PoP grafts new subscribers while its degree is low. Heartbeats
 * then fill small meshes, ensure enough outbound connections, and prune large meshes.
 */
export function meshOf(links: readonly ReadonlySet<number>[], random: Random): Set<number>[] {
  const mesh = links.map(() => new Set<number>());
  const join = (a: number, b: number) => {
    mesh[a]!.add(b);
    mesh[b]!.add(a);
  };
  const shuffled = <T>(list: readonly T[]): T[] =>
    list
      .map((one) => [random.float(), one] as const)
      .sort(([a], [b]) => a - b)
      .map(([, one]) => one);
  const pairs = links.flatMap((peers, from) => [...peers].map((to) => [from, to] as const));
  for (const [from, to] of shuffled(pairs)) if (mesh[from]!.size < MESH_LOW) join(from, to);
  for (let changed = true; changed;) {
    changed = false;
    for (const from of shuffled([...links.keys()])) {
      const own = mesh[from]!;
      if (own.size < MESH_LOW) {
        const more = shuffled([...links[from]!].filter((to) => !own.has(to))).slice(0, MESH - own.size);
        for (const to of more) join(from, to);
        changed ||= more.length > 0;
      }
      // The PoP with the lower id dials.
      const dialled = [...own].filter((to) => from < to).length;
      const candidates = [...links[from]!].filter((to) => from < to && !own.has(to));
      const lacking = shuffled(candidates).slice(0, Math.max(0, MESH_DIALLED - dialled));
      for (const to of lacking) join(from, to);
      changed ||= lacking.length > 0;
      if (own.size <= MESH_HIGH) continue;
      for (const to of shuffled([...own]).slice(MESH)) {
        own.delete(to);
        mesh[to]!.delete(from);
      }
      changed = true;
    }
  }
  return mesh;
}

export const meanSize = (sets: readonly ReadonlySet<number>[]): number => mean(sets.map(({ size }) => size));

import type { LimitName } from '../../../protocol/core/ports/limits.ts';
import type { OpenBlobs } from '../world/blobs.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { VirtualServer } from '../world/server.ts';
import type { Leftover } from './history.ts';

/** The limits whose use `presage status` must show as 0 at a PoP without work. */
const LIMITS: readonly LimitName[] = [
  'client.requests',
  'client.shield',
  'origin.audits',
  'origin.connections',
  'origin.passes',
  'origin.paused',
  'store.backlog',
];

const fills = new WeakMap<SimulatedPop, { count: number }>();

/** Counts the fills of a PoP that has just started, in the way in which its HTTP threads would see them. */
export function watchFills(pop: SimulatedPop): void {
  const running = { count: 0 };
  fills.set(pop, running);
  const add = (_: string, change: number) => {
    running.count += change;
  };
  pop.running!.edge.fills.shared = { add, elsewhere: () => 0 };
}

/** Returns what a PoP still has in use. */
export function leftoversOf(pop: SimulatedPop, servers: readonly VirtualServer[]): Leftover[] {
  if (!pop.running) return [{ pop: pop.index, what: 'a PoP that does not start', count: 1 }];
  const { edge, store } = pop.running;
  const counts = {
    ...Object.fromEntries(LIMITS.map((name) => [`a use of ${name}`, pop.metrics.used(name)])),
    'a fill': fills.get(pop)?.count ?? 0,
    'a waiter for the processor': edge.core.quotas.fetches.waiting,
    'a response to a child': edge.children?.unfinished ?? 0,
    'the file of a body': (store.blobs as OpenBlobs).openFiles,
    'a busy connection to an origin': servers.reduce((sum, one) => sum + one.connections(pop.index).busy, 0),
  };
  return Object.entries(counts).flatMap(([what, count]) =>
    count === 0 ? [] : [{ pop: pop.index, what, count }],
  );
}

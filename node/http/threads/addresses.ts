import { isDeepStrictEqual } from 'node:util';
import { type ListenerSpec, overlap } from '../../config/listeners.ts';
import { Acceptors } from '../listeners/acceptors.ts';

/** A configured address, and the address on which the threads listen for it. */
export interface Binding {
  readonly wanted: ListenerSpec;
  readonly bound: ListenerSpec;
}

/** Whether the system can distribute the connections of one port among several sockets. macOS and Windows cannot. */
export const canSharePorts = (): Promise<boolean> =>
  probe([{ host: '127.0.0.1', port: 0, secure: false }], true).then(
    () => true,
    () => false,
  );

/**
 * Chooses one port for all threads in place of port 0, and throws the system error if a new address is in use. The
 * threads would not notice a second daemon, because their sockets allow sharing.
 */
export async function chooseAddresses(
  specs: readonly ListenerSpec[],
  open: readonly Binding[],
): Promise<Binding[]> {
  const unmatched = new Set(open);
  const held = specs.map((wanted) => {
    if (wanted.kept) return wanted;
    const kept = [...unmatched].find((binding) => isDeepStrictEqual(binding.wanted, wanted));
    if (kept) unmatched.delete(kept);
    return kept?.bound ?? (open.some(({ bound }) => overlap(bound, wanted)) ? wanted : undefined);
  });
  const free = await probe(specs.filter((_, at) => !held[at]));
  return specs.map((wanted, at) => ({ wanted, bound: held[at] ?? free.shift() ?? wanted }));
}

/** Binds the addresses for an instant, and returns them as bound. */
async function probe(specs: readonly ListenerSpec[], reusePort = false): Promise<ListenerSpec[]> {
  const acceptors = new Acceptors({ accept: (socket) => socket.destroy(), failed: () => undefined });
  const bound = await acceptors.replace(specs, reusePort);
  await acceptors.replace([]);
  return bound;
}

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
  whileBound([{ host: '127.0.0.1', port: 0, secure: false }], true, async () => undefined).then(
    () => true,
    () => false,
  );

/**
 * Calls `listen` with the addresses for the threads. Throws the system error if a new one is in use: the threads would not
 * notice a second daemon, because their sockets allow sharing. Port 0 becomes one port for all threads, which stays
 * bound during the call, or the system could give it to another socket first.
 */
export async function withAddresses<T>(
  specs: readonly ListenerSpec[],
  open: readonly Binding[],
  listen: (bindings: readonly Binding[]) => Promise<T>,
): Promise<T> {
  const unmatched = new Set(open);
  const held = specs.map((wanted) => {
    if (wanted.kept) return wanted;
    const kept = [...unmatched].find((binding) => isDeepStrictEqual(binding.wanted, wanted));
    if (kept) unmatched.delete(kept);
    return kept?.bound ?? (open.some(({ bound }) => overlap(bound, wanted)) ? wanted : undefined);
  });
  const added = specs.filter((_, at) => !held[at]);
  const withFixedPort = added.filter((spec) => !hasAnyPort(spec));
  return whileBound(added.filter(hasAnyPort), true, async (chosen) => {
    const fixed = await whileBound(withFixedPort, false, async (bound) => bound);
    const next = (wanted: ListenerSpec) => (hasAnyPort(wanted) ? chosen : fixed).shift() ?? wanted;
    return listen(specs.map((wanted, at) => ({ wanted, bound: held[at] ?? next(wanted) })));
  });
}

const hasAnyPort = (spec: ListenerSpec): boolean => 'port' in spec && spec.port === 0;

/** Keeps the addresses bound while `use` runs, which gets them as bound. */
async function whileBound<T>(
  specs: readonly ListenerSpec[],
  reusePort: boolean,
  use: (bound: ListenerSpec[]) => Promise<T>,
): Promise<T> {
  const acceptors = new Acceptors({ accept: (socket) => socket.destroy(), failed: () => undefined });
  const bound = await acceptors.replace(specs, reusePort);
  return use(bound).finally(() => acceptors.replace([]));
}

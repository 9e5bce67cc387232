import type { Key16, PopId, ResourceKey } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { Name } from '../../../protocol/sites/resources.ts';
import { NameCalls } from './name-calls.ts';

/** Maximum number of PoPs that are queried for one name. */
const ASKED_MAX = 3;

export interface NameFinderDeps {
  readonly streams: Streams;
  readonly peers: Peers;
  /** Connected PoPs that store the resource. */
  holders(key16: Key16): readonly PopId[];
  /** The name of a resource, if it is known here. */
  nameOf(key16: Key16): Name | undefined;
  /** Checks and remembers a name. Returns undefined if it is not that of `key16`, or its site is not for this PoP. */
  learn(key16: Key16, key: ResourceKey): Name | undefined;
}

/** Looks up the name of a resource. Summaries and announcements carry only its key16. Frequent callers keep their `calls`. */
export async function findName(
  key16: Key16,
  deps: NameFinderDeps,
  calls: NameCalls = new NameCalls(deps.streams),
): Promise<Name | undefined> {
  const known = deps.nameOf(key16);
  if (known) return known;
  // Ask other peers after the holders, because a name from an old access log is known only to the PoP that read it.
  const pops = new Set([...deps.holders(key16), ...calls.byPromise(deps.peers.connected())]);
  for (const pop of [...pops].slice(0, ASKED_MAX)) {
    const key = await calls.ask(pop, key16);
    const name = key && deps.learn(key16, key);
    if (name) return name;
  }
  return undefined;
}

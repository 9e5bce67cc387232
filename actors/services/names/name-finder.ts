import { type Key16, key16Of, type PopId, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import type { OwnAudience } from '../../../protocol/sites/audience.ts';
import { isCanonicalKey } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import type { Name, Names } from '../../../protocol/sites/resources.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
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

/** Remembers a name from a peer or the disk. Returns undefined if it is wrong or its site is not for this PoP. */
export function learnName(
  { sites, names }: { readonly sites: Sites; readonly names: Names },
  audience: OwnAudience,
  key16: Key16,
  key: ResourceKey,
): Name | undefined {
  const site = sites.ofKey(key);
  if (!site || !audience.allowsSelf(site) || key16Of(key, site.secret) !== key16) return undefined;
  if (!isCanonicalKey(fileKeyOf(key), keyingOf(site))) return undefined;
  const name = { key, site: site.id };
  names.learn(key16, name);
  return name;
}

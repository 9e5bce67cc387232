import { sign } from 'node:crypto';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';
import { LIES, Liar, type Lie } from '../consensus/liar.ts';
import type { Tampering } from '../world/network.ts';
import type { PlannerTamperings, SharedWork } from '../world/planner.ts';
import type { SeededDraws } from '../world/random.ts';
import { type Forge, type Forgery, forgeReplies, forger } from './forger.ts';
import { lie } from './lie.ts';
import { GENESIS, popOf } from './operator.ts';

/** Kinds of misbehavior of a Byzantine PoP. */
const MISBEHAVIORS = ['garbage', 'replay', 'deaf', 'corrupt', 'wild', 'votes'] as const;
export type Misbehavior = (typeof MISBEHAVIORS)[number];

/** Protocols that carry data from the operator or an origin. */
const CONTENT: ReadonlySet<string> = new Set(['replica', 'chunk', 'name', 'charter', 'catalogue']);
/** Number of messages per topic that are kept for replay. */
const REPLAYED = 50;
/** The start of a MessagePack array without its elements. */
const UNDECODABLE = Uint8Array.of(0x96);

/** Returns the hooks that make a PoP Byzantine, by tampering with its outgoing messages or its forecasts. `only` replaces the draw. */
export function lyingPop(
  index: number,
  draws: SeededDraws,
  cluster: {
    readonly size: number;
    readonly side: readonly number[];
    readonly charter: Charter;
    readonly work: SharedWork;
    readonly wild: boolean;
    readonly forgeries: readonly Forgery[];
  },
  only?: { readonly misbehaviors: readonly Misbehavior[]; readonly lies?: readonly Lie[] },
): PlannerTamperings & { readonly network: Tampering } {
  const drawn = only?.misbehaviors ?? draws.shuffled(MISBEHAVIORS).slice(0, draws.between(1, 4));
  const misbehaviors = new Set<Misbehavior>(cluster.wild ? ['wild'] : drawn);
  // Only the simulation of agreement can run two machines with one identity.
  const lies = new Set(
    only?.lies ?? draws.shuffled(LIES.filter((one) => one !== 'twins')).slice(0, draws.between(1, 4)),
  );
  const forges = forger(index, draws, cluster.charter, cluster.size);
  const forge: Forge = (offered) =>
    cluster.forgeries.length > 0 && draws.chance(0.7)
      ? forges[draws.pick(cluster.forgeries)](offered)
      : offered;
  const liar = liarOf(index, draws, lies, cluster);
  const network = new TamperedNetwork(draws, misbehaviors, liar, forge, cluster.charter);
  if (!misbehaviors.has('wild')) return { network };
  const { sites, regions } = cluster.charter;
  const fill = (key: Uint8Array) =>
    key.forEach((_, at) => {
      key[at] = draws.between(0, 256);
    });
  return { network, view: (view) => lie(view, sites[0]!.id, regions, fill) };
}

function liarOf(
  index: number,
  draws: SeededDraws,
  lies: ReadonlySet<Lie>,
  {
    size,
    side,
    work,
  }: { readonly size: number; readonly side: readonly number[]; readonly work: SharedWork },
): Liar {
  const { key } = popOf(index);
  const signed = (message: Uint8Array) => new Uint8Array(sign(null, message, key));
  return new Liar({ genesis: GENESIS, draws, lies, size, side, decode: work.decode, sign: signed });
}

class TamperedNetwork implements Tampering {
  readonly #draws: SeededDraws;
  readonly #misbehaviors: ReadonlySet<Misbehavior>;
  readonly #liar: Liar;
  readonly #sent = new Map<string, Uint8Array[]>();
  readonly #forge: Forge;
  readonly #charter: Charter;
  /** The requests of children that get no further part. */
  readonly #abandoned = new WeakSet<Uint8Array>();

  constructor(
    draws: SeededDraws,
    misbehaviors: ReadonlySet<Misbehavior>,
    liar: Liar,
    forge: Forge,
    charter: Charter,
  ) {
    [this.#draws, this.#misbehaviors, this.#liar, this.#forge] = [draws, misbehaviors, liar, forge];
    this.#charter = charter;
  }

  gossip(topic: string, bytes: Uint8Array, to: number): readonly Uint8Array[] {
    const said = topic === 'agree' && this.#misbehaviors.has('votes') ? this.#votes(bytes, to) : [bytes];
    if (this.#misbehaviors.has('garbage') && this.#draws.chance(0.2)) said.push(this.#garbage(bytes));
    if (this.#misbehaviors.has('replay')) said.push(...this.#replayed(topic, bytes));
    return said;
  }

  request(protocol: string, bytes: Uint8Array, to: number): Uint8Array | undefined {
    if (protocol === 'agreeSync' && this.#misbehaviors.has('votes')) return this.#votes(bytes, to)[0];
    return this.#misbehaviors.has('garbage') && this.#draws.chance(0.2) ? this.#garbage(bytes) : bytes;
  }

  reply(protocol: string, honest: Uint8Array, _to: number, request: Uint8Array): Uint8Array | undefined {
    if (protocol === PARENT_PROTOCOL.name && this.#isBelieved(request))
      return this.#breakOff(honest, request);
    if (this.#misbehaviors.has('deaf') && this.#draws.chance(0.5)) return undefined;
    const corrupts = this.#misbehaviors.has('corrupt') && CONTENT.has(protocol) && this.#draws.chance(0.7);
    const bytes = protocol === 'replica' ? forgeReplies(honest, this.#forge) : honest;
    return corrupts || (this.#misbehaviors.has('garbage') && this.#draws.chance(0.2))
      ? this.#garbage(bytes)
      : bytes;
  }

  /** A site without `verify` believes its parents, as SECURITY.md says. Any other must never serve what they stream. */
  #isBelieved(call: Uint8Array): boolean {
    const { request } = PARENT_PROTOCOL.request.decode(call);
    const site = this.#charter.sites.find(({ hosts }) => request?.key.startsWith(`${hosts[0]}/`));
    return site !== undefined && (site.verify ?? 'none') === 'none';
  }

  /** Ends a parent's response at any part, with silence or nonsense. Its child must detect both. */
  #breakOff(honest: Uint8Array, call: Uint8Array): Uint8Array | undefined {
    if (this.#misbehaviors.has('deaf') && this.#draws.chance(0.5)) this.#abandoned.add(call);
    if (this.#abandoned.has(call)) return undefined;
    return this.#misbehaviors.has('garbage') && this.#draws.chance(0.2) ? UNDECODABLE : honest;
  }

  #votes(bytes: Uint8Array, to: number): Uint8Array[] {
    try {
      return this.#liar.tell(bytes, to);
    } catch (error) {
      // A message that was already tampered with may fail to decode.
      if (!(error instanceof PresageError)) throw error;
      return [bytes];
    }
  }

  #replayed(topic: string, bytes: Uint8Array): Uint8Array[] {
    const said = this.#sent.get(topic) ?? [];
    this.#sent.set(topic, said);
    said.push(bytes);
    if (said.length > REPLAYED) said.shift();
    return this.#draws.chance(0.2) ? [this.#draws.pick(said)] : [];
  }

  #garbage(bytes: Uint8Array): Uint8Array {
    if (bytes.length === 0) return Uint8Array.of(this.#draws.between(0, 256));
    const garbage = bytes.slice(
      0,
      this.#draws.chance(0.3) ? this.#draws.between(1, bytes.length + 1) : undefined,
    );
    garbage[this.#draws.between(0, garbage.length)]! ^= this.#draws.between(1, 256);
    return garbage;
  }
}

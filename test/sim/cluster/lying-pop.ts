import { sign } from 'node:crypto';
import type { Charter } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import { REPLICA_OFFER, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { HOSTILE_METADATA } from '../../hostile-metadata.ts';
import { LIES, Liar, type Lie } from '../agreement/liar.ts';
import type { Tampering } from '../world/network.ts';
import type { PlannerTamperings, SharedWork } from '../world/planner.ts';
import type { SeededDraws } from '../world/random.ts';
import { lie } from './lie.ts';
import { GENESIS, popOf } from './operator.ts';

/** What a PoP may do that lies, beside twisting its votes. */
const VICES = ['garbage', 'replay', 'deaf', 'corrupt', 'wild', 'votes'] as const;
type Vice = (typeof VICES)[number];

/** Protocols that hand over what the operator or an origin made. */
const CONTENT: ReadonlySet<string> = new Set(['replica', 'chunk', 'name', 'charter', 'catalogue']);
/** Field of every replica with forged metadata: no client may ever see it. */
export const FORGED = 'x-forged';
const FORGERIES = Object.values(HOSTILE_METADATA);
/** Messages that are kept to be said again. */
const REPLAYED = 50;

/** A Byzantine PoP: an honest one whose words are tampered on their way out, and whose forecasts may be nonsense. */
export function lyingPop(
  index: number,
  draws: SeededDraws,
  cluster: {
    readonly size: number;
    readonly side: readonly number[];
    readonly charter: Charter;
    readonly work: SharedWork;
    readonly wild: boolean;
  },
): PlannerTamperings & { readonly network: Tampering } {
  const drawn = draws.shuffled(VICES).slice(0, draws.between(1, 4));
  const vices = new Set<Vice>(cluster.wild ? ['wild'] : drawn);
  // Two machines under one name are for the scenario of the agreement alone.
  const lies = new Set(draws.shuffled(LIES.filter((one) => one !== 'twins')).slice(0, draws.between(1, 4)));
  const network = new TamperedNetwork(draws, vices, liarOf(index, draws, lies, cluster));
  if (!vices.has('wild')) return { network };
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
  return new Liar({ ...{ genesis: GENESIS, draws, lies, size, side, decode: work.decode }, sign: signed });
}

class TamperedNetwork implements Tampering {
  readonly #draws: SeededDraws;
  readonly #vices: ReadonlySet<Vice>;
  readonly #liar: Liar;
  readonly #said = new Map<string, Uint8Array[]>();
  #forgeries = 0;

  constructor(draws: SeededDraws, vices: ReadonlySet<Vice>, liar: Liar) {
    [this.#draws, this.#vices, this.#liar] = [draws, vices, liar];
  }

  gossip(topic: string, bytes: Uint8Array, to: number): readonly Uint8Array[] {
    const said = topic === 'agree' && this.#vices.has('votes') ? this.#votes(bytes, to) : [bytes];
    if (this.#vices.has('garbage') && this.#draws.chance(0.2)) said.push(this.#garbage(bytes));
    if (this.#vices.has('replay')) said.push(...this.#replayed(topic, bytes));
    return said;
  }

  request(protocol: string, bytes: Uint8Array, to: number): Uint8Array | undefined {
    if (protocol === 'agreeSync' && this.#vices.has('votes')) return this.#votes(bytes, to)[0];
    return this.#vices.has('garbage') && this.#draws.chance(0.2) ? this.#garbage(bytes) : bytes;
  }

  reply(protocol: string, bytes: Uint8Array): Uint8Array | undefined {
    if (this.#vices.has('deaf') && this.#draws.chance(0.5)) return undefined;
    const corrupts = this.#vices.has('corrupt') && CONTENT.has(protocol) && this.#draws.chance(0.7);
    if (corrupts && protocol === 'replica') return this.#forged(bytes);
    return corrupts || (this.#vices.has('garbage') && this.#draws.chance(0.2)) ? this.#garbage(bytes) : bytes;
  }

  /** The replicas that a peer asked for, with their true contents and metadata that no origin could have sent. */
  #forged(replies: Uint8Array): Uint8Array {
    const forged = REPLICA_PROTOCOL.reply.decode(replies).map((reply) => {
      const offered = typeof reply === 'string' ? undefined : REPLICA_OFFER.decode(reply);
      if (!offered) return reply;
      const { status = 200, headers = [] } = FORGERIES[this.#forgeries++ % FORGERIES.length]!;
      const metadata = {
        status,
        headers: [...offered.replica.headers, [FORGED, 'yes'], ...headers] as const,
      };
      return REPLICA_OFFER.encode({ ...offered, replica: { ...offered.replica, ...metadata } });
    });
    return REPLICA_PROTOCOL.reply.encode(forged);
  }

  #votes(bytes: Uint8Array, to: number): Uint8Array[] {
    try {
      return this.#liar.tell(bytes, to);
    } catch (error) {
      // What was tampered before may not decode any more.
      if (!(error instanceof PresageError)) throw error;
      return [bytes];
    }
  }

  #replayed(topic: string, bytes: Uint8Array): Uint8Array[] {
    const said = this.#said.get(topic) ?? [];
    this.#said.set(topic, said);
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

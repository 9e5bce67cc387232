import { hash } from 'node:crypto';
import type { Genesis } from '../../../protocol/cluster/membership/genesis.ts';
import { Consensus } from '../../../protocol/consensus/agreement/agreement.ts';
import { type ConsensusMessage, decodeConsensus } from '../../../protocol/consensus/agreement/messages.ts';
import type {
  Application,
  ConsensusEffect,
  ConsensusInput,
  ConsensusWrite,
  Decided,
} from '../../../protocol/consensus/agreement/steps.ts';
import { encodeOperation } from '../../../protocol/consensus/decision/roster.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { type ConsensusWorld, VirtualDisk } from '../world/consensus-world.ts';
import type { DiskConditions } from '../world/database.ts';
import type { Witness } from './witness.ts';

export const GENESIS = '5e'.repeat(32) as Genesis;

const ALPHABET = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz';
/** A peer id that sorts by its number. */
export const popOf = (index: number): PopId =>
  `12D3KooW${ALPHABET[Math.floor(index / 58)]}${ALPHABET[index % 58]}${'x'.repeat(42)}` as PopId;

/** A cheap fake of Ed25519. It is safe here because simulated Byzantine PoPs sign only as themselves. */
export function signatureOf(pop: PopId, message: Uint8Array): Uint8Array {
  const digest = hash('sha256', Buffer.concat([Buffer.from(pop), message]), 'buffer');
  return Buffer.concat([digest, digest]);
}

/** Cache of verified signatures, because many receivers check the same one. */
const checked = new WeakMap<Uint8Array, string>();
const verify = (pop: PopId, message: Uint8Array, signature: Uint8Array): boolean => {
  const key = pop + Buffer.from(message).toString('latin1');
  if (checked.get(signature) === key) return true;
  const holds = Buffer.compare(signatureOf(pop, message), signature) === 0;
  if (holds) checked.set(signature, key);
  return holds;
};

const decoded = new WeakMap<Uint8Array, ConsensusMessage | PresageError>();
/** Decodes a message. The result is cached, so that a broadcast is decoded once for all receivers. */
export function decodeOnce(bytes: Uint8Array): ConsensusMessage {
  let known = decoded.get(bytes);
  if (!known) {
    try {
      known = decodeConsensus(bytes);
    } catch (error) {
      if (!(error instanceof PresageError)) throw error;
      known = error;
    }
    decoded.set(bytes, known);
  }
  if (known instanceof PresageError) throw known;
  return known;
}

/** Transport for the messages of a PoP. For a Byzantine PoP, it also tampers with them. */
export interface Carrier {
  gossip(from: SimulatedPop, bytes: Uint8Array): void;
  direct(from: SimulatedPop, to: PopId, bytes: Uint8Array): void;
}

export interface PopOptions {
  readonly index: number;
  readonly founders: readonly PopId[];
  readonly origin: Uint8Array;
  readonly world: ConsensusWorld;
  /** Returns the join request to send while the PoP is not a member. */
  readonly pass: () => Uint8Array | undefined;
  readonly random: Random;
  readonly application: Application;
  readonly carrier: Carrier;
  readonly disk: DiskConditions;
  readonly epochMs: number;
  /** Undefined for Byzantine PoPs. */
  readonly witness: Witness | undefined;
  /** A mutant to run instead of `Consensus`. */
  readonly machine?: typeof Consensus;
  readonly forgetful: boolean;
  /** Draws whether the PoP crashes during a write. */
  readonly crashAtWrite: () => boolean;
  /** Draws whether the write in progress is lost in that crash. */
  readonly tearsWrite: () => boolean;
  /** Called after a crash during a write. */
  readonly crashed: (pop: SimulatedPop) => void;
}

/** One PoP: the real machine on a virtual clock, disk and network. */
export class SimulatedPop {
  readonly index: number;
  readonly pop: PopId;
  up = false;
  readonly #options: PopOptions;
  readonly #disk = new VirtualDisk();
  #machine: Consensus | undefined;
  #life = 0;
  #timer = 0;

  constructor(options: PopOptions) {
    this.index = options.index;
    this.pop = popOf(options.index);
    this.#options = options;
  }

  get height(): number {
    return this.#machine?.height ?? 0;
  }

  get machine(): Consensus | undefined {
    return this.#machine;
  }

  start(): void {
    const { founders, origin, application, random, epochMs, witness } = this.#options;
    this.up = true;
    this.#life += 1;
    const Machine = this.#options.machine ?? Consensus;
    this.#machine = new Machine({
      self: this.pop,
      genesis: GENESIS,
      founders,
      genesisState: origin,
      application,
      verify,
      random,
      epochMs,
      sign: (message) => signatureOf(this.pop, message),
      records: this.#disk.records(),
      decode: decodeOnce,
    });
    const effects = this.#machine.step({ type: 'start' }, this.#now);
    const told = effects.find(
      (effect): effect is { type: 'decided'; decided: Decided } => effect.type === 'decided',
    );
    witness?.restarted(this.pop, told?.decided);
    this.#run(effects);
    this.step({ type: 'joining', operation: this.#options.pass() });
  }

  crash(): void {
    if (!this.up) return;
    this.up = false;
    this.#life += 1;
    if (this.#options.forgetful) this.#disk.forget();
  }

  step(input: ConsensusInput): void {
    if (this.up) this.#run(this.#machine!.step(input, this.#now));
  }

  get #now(): number {
    return this.#options.world.clock.now;
  }

  #run(effects: readonly ConsensusEffect[]): void {
    const life = this.#life;
    for (const effect of effects) {
      if (life !== this.#life) return;
      this.#carryOut(effect);
    }
  }

  #carryOut(effect: ConsensusEffect): void {
    const { carrier, witness, world } = this.#options;
    switch (effect.type) {
      case 'publish':
        witness?.published(this.pop, decodeOnce(effect.bytes));
        carrier.gossip(this, effect.bytes);
        return;
      case 'send':
        carrier.direct(this, effect.to, effect.bytes);
        return;
      case 'persist':
        this.#write(effect.token, effect.writes);
        return;
      case 'timer': {
        const life = this.#life;
        const timer = ++this.#timer;
        world.clock.after(Math.max(0, effect.at - this.#now), () => {
          if (life === this.#life && timer === this.#timer) this.step({ type: 'tick' });
        });
        return;
      }
      case 'decided':
        witness?.decides(this.pop, effect.decided);
        return;
      case 'equivocation':
        witness?.accused(effect.equivocation);
        this.step({
          type: 'operation',
          operation: encodeOperation({ kind: 'evidence', ...effect.equivocation }),
          purpose: `evidence ${effect.equivocation.pop}`,
        });
        return;
      case 'diverged':
        witness?.diverged(effect.height);
        return;
      case 'degraded':
      case 'fault':
        return;
    }
  }

  /** A crash may come before the write is complete, or after it but before anything was sent. */
  #write(token: number, writes: readonly ConsensusWrite[]): void {
    const { world, disk, crashAtWrite, tearsWrite, crashed } = this.#options;
    const life = this.#life;
    const { clock } = world;
    clock.after(world.between(disk.minMs, disk.maxMs + 1), () => {
      if (life !== this.#life) return;
      const crash = crashAtWrite();
      if (!crash || !tearsWrite()) this.#disk.apply(writes);
      if (crash) {
        this.crash();
        crashed(this);
      } else this.step({ type: 'persisted', token });
    });
  }
}

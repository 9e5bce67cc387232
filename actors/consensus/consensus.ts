import { type Genesis, genesis8 } from '../../protocol/cluster/membership/genesis.ts';
import { type Channel, channelOf } from '../../protocol/consensus/agreement/channel.ts';
import { quorumOf } from '../../protocol/consensus/agreement/quorum.ts';
import type {
  ConsensusInput,
  ConsensusRecords,
  ConsensusTable,
  ConsensusWrite,
} from '../../protocol/consensus/agreement/steps.ts';
import type { Decision } from '../../protocol/consensus/decision/decision.ts';
import type { MachineEffect, MachineVerdict } from '../../protocol/consensus/decision/participant.ts';
import {
  chainIdOf,
  encodeOperation,
  type LaterGeneration,
} from '../../protocol/consensus/decision/roster.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, TableSpec, TableWrite } from '../../protocol/core/ports/database.ts';
import type { Gossip, GossipVerdict } from '../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';
import type { ActorContext, ActorReply, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';
import { MachineShell, type Performers } from '../kernel/machine.ts';

/** How long a peer may take to accept a message, ms: a snapshot over a slow path. */
const SEND_DEADLINE_MS = 10_000;
/** Longest wait for the members to accept this PoP's leave request, ms. */
const LEAVE_MS = 1_500;
/** Longest wait for the decision on it, if that needs this PoP's vote, ms. */
const HAND_OVER_MS = 3_500;
/** Size of the roster up to which the connections of a PoP show how many members run. */
const COUNTED_MEMBERS = 8;
/** Time after the signing of a generation in which it decides at once, because the operator is waiting, ms. */
const AWAITED_MS = 60_000;
/** Number of heights for which a leave request is valid. Later, the PoP may have rejoined. */
const LEAVE_HEIGHTS = 8;

/** All records share one table, so that a step writes them in one batch with one fsync. */
const RECORDS: TableSpec<Uint8Array> = {
  name: 'agreement',
  encode: (value) => value,
  decode: (bytes) => new Uint8Array(bytes),
};

export type ConsensusActorMessage =
  /** Starts consensus if the founders are known by now, and again if a later generation is. */
  | { readonly type: 'enter' }
  /** This PoP's next proposal is ready. */
  | { readonly type: 'propose' }
  /** An operation, such as a new charter, that this PoP proposes until it is decided. */
  | { readonly type: 'operation'; readonly operation: Uint8Array; readonly purpose: string }
  /** The join request with a renewed certificate. */
  | Extract<ConsensusInput, { type: 'joining' }>
  /** This PoP is shutting down. Replies when the other members no longer need it. */
  | { readonly type: 'leave'; readonly reply: ActorReply<void> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message =
  | ConsensusActorMessage
  | Extract<ConsensusInput, { type: 'tick' | 'peer' }>
  | { readonly type: 'left' | 'leave-timeout'; readonly reply: ActorReply<void> };

/** The state machine, which may run in another thread. `now` is monotonic time and `at` Unix time, both real ms. */
export interface ConsensusMachine {
  /** Initializes the machine from the stored records. Called at every start of the actor. */
  join(records: ConsensusRecords): Promise<void>;
  step(input: ConsensusInput, now: number, at: number): Promise<readonly MachineEffect[]>;
  receive(from: PopId, bytes: Uint8Array, now: number, at: number): Promise<MachineVerdict>;
}

export interface ConsensusDeps {
  readonly self: PopId;
  readonly genesis: Genesis;
  /** Undefined for that of the founders. Records of another cluster or generation are dropped. */
  readonly generation?: LaterGeneration | undefined;
  /** The members before the first decision. */
  readonly founders: readonly PopId[];
  readonly machine: ConsensusMachine;
  readonly database: Database;
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  /** The join request, repeated until this PoP is a member. */
  readonly joining: Uint8Array | undefined;
  /** Signs a leave request that is valid for the heights `from` to `to`. */
  leave(from: number, to: number): Uint8Array;
  /** Called when a height is decided and on disk. After a restart, the last decision is repeated. */
  decided(decision: Decision): void;
  degraded(degraded: boolean): void;
}

/**
 * Runs consensus on forecasts. `deps` returns undefined until the founders are known, and the actor stays idle
 * until then.
 */
export const createConsensus =
  (deps: () => ConsensusDeps | undefined): CreateBehavior<Message> =>
  async (context) => {
    const actor = new ConsensusActor(deps, context);
    await actor.enter();
    return actor;
  };

class ConsensusActor implements Behavior<Message> {
  readonly #deps: () => ConsensusDeps | undefined;
  readonly #context: ActorContext<Message>;
  #agreement: GenerationConsensus | undefined;

  constructor(deps: () => ConsensusDeps | undefined, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
  }

  async enter(): Promise<void> {
    const deps = this.#deps();
    if (!deps || chainIdOf(deps) === this.#agreement?.chainId) return;
    await this.#agreement?.end();
    await deps.machine.join(await readRecords(deps));
    this.#agreement = new GenerationConsensus(deps, this.#context);
  }

  receive(message: Message): void | Promise<void> {
    if (message.type === 'enter') return this.enter();
    if (this.#agreement) return this.#agreement.receive(message);
    // An idle PoP is not a member, so it needs no leave request.
    if (message.type === 'leave') message.reply.ok();
  }

  stop(): void | Promise<void> {
    return this.#agreement?.stop();
  }

  release(): void {
    this.#agreement?.release();
  }
}

type Records = Record<ConsensusTable, Map<string, Uint8Array>>;

async function readRecords(deps: ConsensusDeps): Promise<Records> {
  const records: Records = { own: new Map(), body: new Map(), header: new Map(), snapshot: new Map() };
  const table = deps.database.table(RECORDS);
  const foreign: string[] = [];
  for await (const [path, value] of table.entries()) {
    const [cluster, kind, ...key] = path.split('/');
    if (cluster !== genesis8(chainIdOf(deps))) foreign.push(path);
    else if (kind === 'own' || kind === 'body' || kind === 'header' || kind === 'snapshot') {
      records[kind].set(key.join('/'), value);
    }
  }
  // Delete the records of other chains. If that fails, as on a full disk, they stay until the next start.
  await table.batch(foreign.map((key) => ({ type: 'del', key }))).catch(() => undefined);
  return records;
}

/** Consensus within one generation. */
class GenerationConsensus {
  readonly chainId: Genesis;
  readonly #channel: Channel;
  readonly #deps: ConsensusDeps;
  readonly #context: ActorContext<Message>;
  readonly #unwatch: () => void;
  readonly #shell: MachineShell<ConsensusInput, MachineEffect>;
  #decision: Decision | undefined;
  /** Set while this PoP waits for the decision on its leave request. */
  #leaving: { readonly reply: ActorReply<void>; readonly lastHeight: number } | undefined;
  #cancelTimer: (() => void) | undefined;
  #isDegraded = false;
  #hasEnded = false;

  constructor(deps: ConsensusDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    const { machine, gossip, streams, peers, generation } = deps;
    this.chainId = chainIdOf(deps);
    this.#channel = channelOf(generation?.id);
    const { clock } = context;
    // Drop results that arrive after this generation has ended, because the next one takes over the machine.
    const pipe: typeof context.pipe = (work, handle) =>
      context.pipe(work, (result) => this.#hasEnded || handle?.(result));
    const open = (bytes: Uint8Array) => (this.#hasEnded ? undefined : this.#channel.unwrap(bytes));
    this.#shell = new MachineShell(
      { pipe },
      {
        step: (input) => machine.step(input, clock.monotonic(), clock.now()),
        perform: this.#performers(),
      },
    );
    subscribe(context, gossip, this.#channel.topic, (author, wrapped) => {
      const bytes = open(wrapped);
      if (!bytes) return { verdict: 'ignore', code: 'WIRE_ORIGIN' };
      const result = machine.receive(author, bytes, clock.monotonic(), clock.now());
      pipe(result, ({ effects }) => this.#shell.perform(effects));
      return result.then(
        ({ verdict }) => verdict,
        (): GossipVerdict => ({ verdict: 'ignore', code: 'ACTOR_FAILED' }),
      );
    });
    streams.handle(this.#channel.protocol, async (from, wrapped) => {
      await context.serve(() => {
        const bytes = open(wrapped);
        if (bytes) this.#shell.step({ type: 'direct', from, bytes });
      });
      return new Uint8Array(0);
    });
    this.#shell.step({ type: 'joining', operation: deps.joining });
    this.#shell.step({ type: 'start' });
    if (generation && clock.now() - generation.at < AWAITED_MS) this.#shell.step({ type: 'hurry' });
    for (const peer of peers.connected())
      if (!deps.founders.includes(peer)) this.#shell.step({ type: 'peer', peer });
    this.#unwatch = peers.watch((peer, up) => up && context.send({ type: 'peer', peer }));
  }

  receive(message: Exclude<Message, { type: 'enter' }>): void {
    if (!('reply' in message)) this.#shell.step(message);
    else if (message.type === 'leave') this.#leave(message.reply);
    else if (message.type === 'left')
      this.#context.pipe(this.#shell.settled('send'), () => message.reply.ok());
    else message.reply.ok();
  }

  stop(): Promise<void> {
    return this.#shell.settled('persist');
  }

  release(): void {
    this.#unwatch();
  }

  /** Makes way for the next generation. */
  end(): Promise<void> {
    const { metrics } = this.#context;
    this.#hasEnded = true;
    this.#cancelTimer?.();
    this.release();
    metrics.gauge('agreement_degraded', 0);
    metrics.gauge('agreement_diverged', 0);
    if (this.#isDegraded) this.#deps.degraded(false);
    return this.stop();
  }

  /**
   * Sends a leave request, unless this PoP is not a member, or the others could not decide without it even afterwards.
   * They could then not admit it again. If they need its vote for the request itself, it waits for the decision.
   */
  #leave(reply: ActorReply<void>): void {
    const { self, founders, peers } = this.#deps;
    const roster = this.#decision?.roster ?? founders;
    const others = peers.connected().filter((pop) => roster.includes(pop)).length;
    const canDecide = (size: number) => roster.length > COUNTED_MEMBERS || others >= quorumOf(size).quorum;
    if (!roster.includes(self) || roster.length < 2 || !canDecide(roster.length - 1)) {
      reply.ok();
      return;
    }
    const from = (this.#decision?.height ?? 0) + 1;
    const isUrgent = !canDecide(roster.length);
    const operation = this.#deps.leave(from, from + LEAVE_HEIGHTS);
    this.#shell.step({ type: 'leaving', operation, isUrgent }, () => {
      if (isUrgent) this.#leaving = { reply, lastHeight: from + 1 };
      else this.#context.send({ type: 'left', reply });
      this.#context.schedule(isUrgent ? HAND_OVER_MS : LEAVE_MS, { type: 'leave-timeout', reply });
    });
  }

  #followLeave({ height, roster }: Decision): void {
    const leaving = this.#leaving;
    if (leaving && (height >= leaving.lastHeight || !roster.includes(this.#deps.self)))
      this.#context.send({ type: 'left', reply: leaving.reply });
  }

  #performers(): Performers<ConsensusInput, MachineEffect> {
    const { metrics, log, clock } = this.#context;
    return {
      publish: ({ bytes }) => {
        void publish(this.#context, this.#deps.gossip, this.#channel.topic, this.#channel.wrap(bytes));
        metrics.count('agreement_bytes_total', { path: 'gossip' }, bytes.length);
      },
      send: ({ to, bytes }) => this.#send(to, bytes),
      persist: ({ token, writes }) => this.#write(token, writes),
      timer: ({ at }) => {
        this.#cancelTimer?.();
        this.#cancelTimer = this.#context.schedule(Math.max(0, at - clock.monotonic()), { type: 'tick' });
      },
      decided: ({ decision }) => {
        this.#decision = decision;
        metrics.gauge('agreement_height', decision.height);
        metrics.count('agreement_decisions_total');
        this.#deps.decided(decision);
        this.#followLeave(decision);
      },
      degraded: ({ degraded, height }) => {
        this.#isDegraded = degraded;
        metrics.gauge('agreement_degraded', degraded ? 1 : 0);
        log.warn(degraded ? 'no decision for three epochs' : 'decisions have resumed', { height });
        this.#deps.degraded(degraded);
      },
      diverged: ({ height }) => {
        metrics.gauge('agreement_diverged', 1);
        log.error("state differs from the cluster's decision; voting stopped", { height });
      },
      equivocation: ({ equivocation }) => {
        const { pop, height } = equivocation;
        log.warn('a PoP signed two different proposals for one height', { peer: pop, height });
        const operation = encodeOperation({ kind: 'evidence', ...equivocation });
        this.#context.send({ type: 'operation', operation, purpose: `evidence ${pop}` });
      },
      fault: ({ code, from }) => {
        metrics.count('errors_total', { code });
        log.debug('consensus fault', { peer: from, code });
      },
    };
  }

  async #send(to: PopId, bytes: Uint8Array): Promise<void> {
    const { metrics } = this.#context;
    metrics.count('agreement_bytes_total', { path: 'stream' }, bytes.length);
    try {
      await this.#deps.streams.call(to, this.#channel.protocol, this.#channel.wrap(bytes), {
        deadlineMs: SEND_DEADLINE_MS,
      });
    } catch (error) {
      metrics.count('agreement_send_failures_total', { code: codeOf(error) });
    }
  }

  async #write(token: number, writes: readonly ConsensusWrite[]): Promise<ConsensusInput> {
    const batch = writes.map(({ table, key, value }): TableWrite<Uint8Array> => {
      const path = `${genesis8(this.chainId)}/${table}/${key}`;
      return value ? { type: 'put', key: path, value } : { type: 'del', key: path };
    });
    try {
      await this.#deps.database.table(RECORDS).batch(batch, { sync: true });
      return { type: 'persisted', token };
    } catch (error) {
      const code = codeOf(error, 'STORE_IO');
      this.#context.log.error('votes could not be written', { code });
      return { type: 'not-persisted', token, code };
    }
  }
}

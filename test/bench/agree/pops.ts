import { createPrivateKey, type KeyObject } from 'node:crypto';
import { genesisOf } from '../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { CONSENSUS_TOPIC } from '../../../protocol/consensus/agreement/messages.ts';
import type { GossipTopic } from '../../../protocol/core/ports/gossip.ts';
import { SUMMARY_TOPIC } from '../../../protocol/demand/summary.ts';
import { founderOf, Member } from '../../integration/consensus/agreement/member.ts';
import type { Operator } from '../../integration/p2p/network/cluster.ts';
import { summaryOf, viewOf } from './demand.ts';

/** A command from the benchmark to a process that runs some of the PoPs. */
export type Command =
  | {
      readonly type: 'open';
      /** PKCS #8 in base64: the operator's key, and the keys and certificates of all PoPs. */
      readonly operator: string;
      readonly pops: readonly { readonly key: string; readonly sealed: string }[];
      /** Indices of the PoPs that this process runs. */
      readonly own: readonly number[];
      readonly directory: string;
      readonly epochMs: number;
      readonly bootstrap: readonly string[];
    }
  | { readonly type: 'agree' }
  /** All PoPs share the summaries of an epoch. */
  | { readonly type: 'summarise'; readonly epoch: number }
  /** All PoPs propose, as at the end of a window. */
  | { readonly type: 'propose'; readonly epoch: number }
  | { readonly type: 'count' }
  | { readonly type: 'close' };

/** A report to the benchmark. Times are ms of the machine's monotonic clock, which all processes share. */
export type Report =
  | { readonly type: 'opened'; readonly addresses: readonly string[] }
  | { readonly type: 'connected'; readonly least: number }
  | { readonly type: 'agreeing' }
  | { readonly type: 'summaries'; readonly heard: number }
  | {
      readonly type: 'decided';
      readonly pop: number;
      readonly height: number;
      readonly hash: string;
      readonly included: number;
      readonly at: number;
    }
  | {
      readonly type: 'counted';
      readonly bytes: Bytes;
      readonly messages: Messages;
      readonly cpuMs: number;
      readonly rssMiB: number;
    };

/** Payload bytes since the start: received gossip including duplicates, and streams in both directions. */
export interface Bytes {
  readonly agreeGossip: number;
  readonly agreeStreams: number;
  readonly summaryGossip: number;
}
/** Numbers of gossip messages of agreement: those published, and the copies received. */
export interface Messages {
  readonly said: number;
  readonly copies: number;
}

const keyOf = (pkcs8: string): KeyObject =>
  createPrivateKey({ key: Buffer.from(pkcs8, 'base64'), format: 'der', type: 'pkcs8' });
export const monotonicMs = (): number => Number(process.hrtime.bigint() / 1_000n) / 1_000;

interface RpcMessage {
  readonly topic: string;
  readonly from?: Uint8Array;
  readonly data?: Uint8Array;
  readonly seqno?: Uint8Array;
  readonly signature?: Uint8Array;
  readonly key?: Uint8Array;
}

/** Patches gossipsub to count every received copy of a message. Its public API shows only the first. */
async function countCopies(): Promise<Record<'bytes' | 'copies', (topic: GossipTopic) => number>> {
  const index = import.meta.resolve('@chainsafe/libp2p-gossipsub');
  const { GossipSub } = (await import(new URL('./gossipsub.js', index).href)) as {
    GossipSub: { prototype: { handleReceivedMessage(from: unknown, message: RpcMessage): unknown } };
  };
  const bytes = new Map<string, number>();
  const copies = new Map<string, number>();
  const { handleReceivedMessage } = GossipSub.prototype;
  GossipSub.prototype.handleReceivedMessage = function (from, message) {
    const topic = message.topic.replace(/^\/presage\//, '').replace(/\/[0-9a-f]{16}$/, '');
    const parts = [message.from, message.data, message.seqno, message.signature, message.key];
    const length = parts.reduce((sum, part) => sum + (part?.length ?? 0), message.topic.length);
    bytes.set(topic, (bytes.get(topic) ?? 0) + length);
    copies.set(topic, (copies.get(topic) ?? 0) + 1);
    return handleReceivedMessage.call(this, from, message);
  };
  const of = (counts: ReadonlyMap<string, number>) => (topic: GossipTopic) => counts.get(topic.id) ?? 0;
  return { bytes: of(bytes), copies: of(copies) };
}

/** A process with some PoPs of a cluster. */
class Pops {
  readonly #command: Extract<Command, { type: 'open' }>;
  readonly #members: Member[];
  readonly #operator: Operator;
  readonly #sealed: readonly Uint8Array[];
  #epoch = 0;
  /** Number of received summaries, by epoch. */
  readonly #heard = new Map<number, number>();

  constructor(command: Extract<Command, { type: 'open' }>) {
    this.#command = command;
    const key = keyOf(command.operator);
    const cluster = { operatorKey: rawPublicKey(key), name: 'bench', generation: 1 };
    this.#operator = { key, cluster, genesis: genesisOf(cluster) };
    this.#sealed = command.pops.map(({ sealed }) => new Uint8Array(Buffer.from(sealed, 'base64')));
    const { directory, epochMs, pops } = command;
    this.#members = command.own.map(
      (pop) =>
        new Member(
          {
            operator: this.#operator,
            key: keyOf(pops[pop]!.key),
            directory,
            epochMs,
            view: () => viewOf(pop, this.#epoch, epochMs),
            heard: ({ height, hash, included }) =>
              say({ type: 'decided', pop, height, hash, included, at: monotonicMs() }),
          },
          this.#sealed[pop],
        ),
    );
  }

  async open(): Promise<void> {
    const addresses: string[] = [];
    for (const member of this.#members) {
      const network = await member.connect([...this.#command.bootstrap, ...addresses]);
      addresses.push(...member.addresses());
      network.gossip.subscribe(CONSENSUS_TOPIC, () => ({ verdict: 'ignore', code: 'ACTOR_STOPPED' }));
      network.gossip.subscribe(SUMMARY_TOPIC, (_author, { sequence }) => {
        this.#heard.set(sequence, (this.#heard.get(sequence) ?? 0) + 1);
        return { verdict: 'accept' };
      });
    }
    say({ type: 'opened', addresses });
    const watch = setInterval(() => {
      const counts = this.#members.map(({ network }) => network?.peers.connected().length ?? 0);
      say({ type: 'connected', least: Math.min(...counts) });
    }, 500);
    watch.unref();
  }

  async agree(): Promise<void> {
    const founders = this.#sealed.map((sealed) => founderOf(this.#operator, sealed));
    await Promise.all(this.#members.map((member) => member.start(founders)));
    say({ type: 'agreeing' });
  }

  async summarise(epoch: number): Promise<void> {
    const { own, pops, epochMs } = this.#command;
    for (const [index, member] of this.#members.entries())
      await member.network?.gossip.publish(
        SUMMARY_TOPIC,
        summaryOf(own[index]!, member.self, epoch, epochMs, pops.length),
      );
    const all = this.#members.length * (pops.length - 1);
    const heard = () => this.#heard.get(epoch) ?? 0;
    for (let waited = 0; heard() < all && waited < 200; waited += 1)
      await new Promise((resolve) => setTimeout(resolve, 50));
    say({ type: 'summaries', heard: heard() / all });
  }

  propose(epoch: number): void {
    this.#epoch = epoch;
    for (const member of this.#members) member.propose();
  }

  streamBytes(): number {
    return this.#total('peer_bytes_total', { protocol: 'agreeSync' });
  }

  said(): number {
    return this.#total('gossip_published_total', { topic: 'agree' });
  }

  #total(name: string, labels: Record<string, string>): number {
    return this.#members.reduce((sum, { network }) => sum + (network?.metrics.total(name, labels) ?? 0), 0);
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#members.map((member) => member.stop()));
  }
}

const say = (report: Report): void => void process.send?.(report);

if (process.send) {
  const copies = await countCopies();
  let pops: Pops | undefined;
  process.on('message', async (command: Command) => {
    switch (command.type) {
      case 'open':
        pops = new Pops(command);
        return pops.open();
      case 'agree':
        return pops?.agree();
      case 'summarise':
        return pops?.summarise(command.epoch);
      case 'propose':
        return pops?.propose(command.epoch);
      case 'count': {
        const { user, system } = process.cpuUsage();
        const bytes: Bytes = {
          agreeGossip: copies.bytes(CONSENSUS_TOPIC),
          summaryGossip: copies.bytes(SUMMARY_TOPIC),
          agreeStreams: pops?.streamBytes() ?? 0,
        };
        const messages: Messages = { said: pops?.said() ?? 0, copies: copies.copies(CONSENSUS_TOPIC) };
        const rssMiB = Math.round(process.memoryUsage().rss / 2 ** 20);
        return say({ type: 'counted', bytes, messages, cpuMs: (user + system) / 1_000, rssMiB });
      }
      case 'close':
        await pops?.close();
        process.exit(0);
    }
  });
}

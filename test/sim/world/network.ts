import { CallSlots, type StreamSlots } from '../../../node/p2p/network/call-slots.ts';
import { OWN_PROFILE } from '../../../node/p2p/network/mesh.ts';
import type { Network } from '../../../node/p2p/network/network.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { Topology } from '../../../protocol/cluster/membership/topology.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { type GossipReceiver, type GossipTopic, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import {
  type CallHandler,
  type CallOptions,
  type SendPart,
  type StreamProtocol,
  typedStreams,
} from '../../../protocol/core/ports/streams.ts';
import type { ProcessLife, VirtualClock } from './clock.ts';
import type { VirtualNetwork } from './links.ts';

/** Hooks that replace the outgoing messages of a PoP. */
export interface Tampering {
  gossip(topic: string, bytes: Uint8Array, to: number): readonly Uint8Array[];
  /** Returns undefined to drop the request. */
  request(protocol: string, bytes: Uint8Array, to: number): Uint8Array | undefined;
  /** Gets each part of a reply too, with the same `request`. */
  reply(protocol: string, bytes: Uint8Array, to: number, request: Uint8Array): Uint8Array | undefined;
}

/** A request for content that is sent to a stalled PoP. */
export interface StalledCall {
  readonly from: PopId;
  /** Resolves when the stall ends. */
  readonly stall: Promise<void>;
  readonly protocol: string;
  readonly request: Uint8Array;
  readonly signal: AbortSignal | undefined;
}

/** Observer of network traffic. */
export interface Wiretap {
  published?(from: PopId, topic: string, bytes: Uint8Array): void;
  rejected?(by: PopId, author: PopId, topic: string, code: string): void;
  calledStalled?(call: StalledCall): void;
  /** Called when a connection has closed, with the call slots that `by` still has at `at`. */
  disconnected?(by: PopId, at: PopId, slots: number): void;
  replied?(from: PopId, to: PopId, protocol: string, reply: Uint8Array): void;
}

/** Verifies and decodes revocation lists. */
export interface RevocationReader {
  read(list: Uint8Array): { readonly version: number; readonly revoked: readonly PopId[] };
}

/** Maximum number of queued calls per peer and protocol, as in the real network. */
const WAITING_CALLS = 256;
/** Mean delay before a lost or refused connection is dialed again, ms. */
const REDIAL_MS = 1_000;
/** Maximum time until a silent connection counts as dead, ms. */
const SILENCE_MS = 6_000;

type Handler = CallHandler<Uint8Array, Uint8Array>;

interface Call {
  readonly from: Node;
  readonly to: Node;
  readonly slots: StreamSlots;
  /** Aborted when a cancellation reaches the called PoP. */
  readonly signal: AbortSignal;
  readonly fail: (error: PresageError) => void;
  readonly onPart: (bytes: Uint8Array) => void;
  /** Tells the called PoP that the connection has closed. */
  readonly lost: () => void;
}

interface CallQueue {
  outstanding: number;
  readonly waiting: (() => void)[];
  /** The slots of this request stream at the called PoP. */
  readonly slots: StreamSlots;
}

interface Node {
  readonly index: number;
  readonly pop: PopId;
  readonly life: ProcessLife;
  readonly certificate: Certificate;
  readonly tampering: Tampering | undefined;
  readonly onRevocations: ((list: Uint8Array) => void) | undefined;
  readonly receivers: Map<string, GossipReceiver<Uint8Array>>;
  readonly handlers: Map<string, Handler>;
  readonly watchers: Set<(peer: PopId, up: boolean) => void>;
  readonly links: Set<Node>;
  readonly queues: Map<Node, Map<string, CallQueue>>;
  readonly slots: Map<string, CallSlots>;
  revocations: { readonly list: Uint8Array; readonly version: number; readonly revoked: ReadonlySet<PopId> };
}

/** Protocols that a stalled PoP does not answer. */
const CONTENT_PROTOCOLS = ['replica', 'chunk', 'shield'];

const NEVER_CANCELLED = new AbortController();
const NONE = { list: new Uint8Array(0), version: 0, revoked: new Set<PopId>() };

/**
 * The network of a simulated cluster. Gossip is an authenticated broadcast that loses, duplicates and reorders
 * messages. Calls use connections, which break when their links do. Messages travel as bytes, to exercise codecs and
 * validators. The model covers the guarantees of the ports, not the internals of libp2p.
 */
export class ClusterNetwork {
  readonly links: VirtualNetwork;
  /** Mutation: streams keep their call slots when their connection closes. */
  leaksSlots = false;
  readonly #clock: VirtualClock;
  readonly #random: Random;
  readonly #read: RevocationReader;
  readonly #tap: Wiretap;
  readonly #nodes = new Map<PopId, Node>();
  readonly #certificates = new Map<PopId, Certificate>();
  /** All PoPs that ever joined. The array is replaced, never changed in place. */
  #pops: readonly PopId[] = [];
  readonly #calls = new Set<Call>();
  /** For each stalled PoP, a promise that resolves when it replies again. */
  readonly #stalls = new Map<PopId, Promise<void>>();
  readonly #dialling = new Set<number>();

  constructor(
    links: VirtualNetwork,
    deps: { clock: VirtualClock; random: Random; revocations: RevocationReader; tap?: Wiretap },
  ) {
    this.links = links;
    this.#clock = deps.clock;
    this.#random = deps.random;
    this.#read = deps.revocations;
    this.#tap = deps.tap ?? {};
  }

  /** Adds a new or restarted PoP, and starts dialing its peers. */
  join(
    index: number,
    certificate: Certificate,
    life: ProcessLife,
    own: {
      readonly tampering?: Tampering | undefined;
      readonly onRevocations?: (list: Uint8Array) => void;
    } = {},
  ): Network {
    const { pop } = certificate;
    const node: Node = {
      index,
      pop,
      life,
      certificate,
      tampering: own.tampering,
      onRevocations: own.onRevocations,
      receivers: new Map(),
      handlers: new Map(),
      watchers: new Set(),
      links: new Set(),
      queues: new Map(),
      slots: new Map(),
      revocations: NONE,
    };
    this.#nodes.set(pop, node);
    if (!this.#certificates.has(pop)) this.#pops = [...this.#pops, pop];
    this.#certificates.set(pop, certificate);
    for (const other of this.#nodes.values()) if (other !== node) this.#dial(node, other);
    return this.#portsOf(node);
  }

  /** Removes a PoP. With `silently`, as after a crash, its peers notice only after a timeout. */
  leave(pop: PopId, silently: boolean): void {
    const node = this.#nodes.get(pop);
    if (!node) return;
    this.#nodes.delete(pop);
    for (const other of [...node.links]) {
      const after = silently ? this.#random.float() * SILENCE_MS : 1 + this.#random.float() * 100;
      this.#clock.after(after, () => this.#unlink(node, other));
    }
  }

  /** Closes the connections over severed links, each after a random timeout. */
  cut(): void {
    for (const node of this.#nodes.values())
      for (const other of node.links) {
        if (other.index < node.index || !this.#severed(node, other)) continue;
        this.#clock.after(this.#random.float() * SILENCE_MS, () => {
          if (this.#severed(node, other)) this.#unlink(node, other);
        });
      }
  }

  /** Withholds a PoP's replies to requests for content for `ms`. The PoP stays connected and answers all other calls. */
  stall(pop: PopId, ms: number): void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#stalls.set(pop, promise);
    this.#clock.after(ms, () => {
      this.#stalls.delete(pop);
      resolve();
    });
  }

  #severed(a: Node, b: Node): boolean {
    return this.links.severed(a.index, b.index) || this.links.severed(b.index, a.index);
  }

  #lives(node: Node): boolean {
    return node.life.alive && this.#nodes.get(node.pop) === node;
  }

  #dial(a: Node, b: Node): void {
    // Use the same topology as the daemon.
    if (!Topology.among(this.#pops).of(a.pop).has(b.pop)) return;
    const pair = Math.min(a.index, b.index) * 4096 + Math.max(a.index, b.index);
    if (this.#dialling.has(pair)) return;
    this.#dialling.add(pair);
    this.#clock.after(5 + this.#random.float() * 200, () => {
      this.#dialling.delete(pair);
      const [one, other] = [this.#nodes.get(a.pop), this.#nodes.get(b.pop)];
      if (!one || !other || one.links.has(other)) return;
      const admitted = !one.revocations.revoked.has(other.pop) && !other.revocations.revoked.has(one.pop);
      if (!admitted || this.#severed(one, other)) {
        this.#clock.after(REDIAL_MS * (0.5 + this.#random.float()), () => this.#dial(one, other));
        return;
      }
      const [known, knew] = [this.#relink(one, other), this.#relink(other, one)];
      if (!known) this.#notify(one, other.pop, true);
      if (!knew) this.#notify(other, one.pop, true);
      this.#exchange(one, other);
      this.#exchange(other, one);
    });
  }

  /**
   * Registers one end of a new connection. Returns true if it replaces an old one, which happens when the peer restarts
   * before its old connection has timed out.
   */
  #relink(node: Node, peer: Node): boolean {
    const old = [...node.links].find(({ pop }) => pop === peer.pop);
    if (old) {
      node.links.delete(old);
      old.links.delete(node);
      this.#abandon(node, old);
    }
    node.links.add(peer);
    return old !== undefined;
  }

  #abandon(a: Node, b: Node): void {
    for (const call of [...this.#calls])
      if ((call.from === a && call.to === b) || (call.from === b && call.to === a)) {
        call.fail(new PresageError('PEER_UNKNOWN', 'the connection was lost'));
        call.lost();
      }
    this.#closeStreams(a, b);
    this.#closeStreams(b, a);
  }

  #closeStreams(from: Node, to: Node): void {
    if (!this.leaksSlots) for (const { slots } of from.queues.get(to)?.values() ?? []) slots.close();
    from.queues.delete(to);
    const left = [...to.slots.values()].reduce((sum, slots) => sum + slots.usedBy(from.pop), 0);
    this.#tap.disconnected?.(from.pop, to.pop, left);
  }

  #unlink(a: Node, b: Node): void {
    if (!a.links.delete(b)) return;
    b.links.delete(a);
    this.#abandon(a, b);
    this.#notify(a, b.pop, false);
    this.#notify(b, a.pop, false);
    const redial = () => {
      const [one, other] = [this.#nodes.get(a.pop), this.#nodes.get(b.pop)];
      if (one && other) this.#dial(one, other);
    };
    this.#clock.after(REDIAL_MS * (0.5 + this.#random.float()), redial);
  }

  #notify(node: Node, peer: PopId, up: boolean): void {
    if (this.#lives(node)) for (const watcher of node.watchers) watcher(peer, up);
  }

  /** Sends the latest revocation list to a peer. */
  #exchange(from: Node, to: Node): void {
    const { list, version } = from.revocations;
    if (version === 0) return;
    this.links.stream(from.index, to.index, () => {
      if (this.#lives(to)) this.#revoke(to, list);
    });
  }

  #revoke(node: Node, list: Uint8Array): void {
    const { version, revoked } = this.#read.read(list);
    if (version <= node.revocations.version) return;
    node.revocations = { list, version, revoked: new Set(revoked) };
    for (const other of [...node.links]) {
      if (node.revocations.revoked.has(other.pop)) this.#unlink(node, other);
      else this.#exchange(node, other);
    }
    node.onRevocations?.(list);
  }

  #portsOf(node: Node): Network {
    const certificateOf = (pop: PopId) =>
      node.revocations.revoked.has(pop) ? undefined : this.#certificates.get(pop);
    const known = () =>
      [...this.#certificates.keys()].filter((pop) => pop !== node.pop && !node.revocations.revoked.has(pop));
    return {
      self: node.pop,
      everKnown: known,
      lastCertificateOf: certificateOf,
      isExcluded: (pop) => node.revocations.revoked.has(pop),
      clones: () => [],
      renew: () => undefined,
      certificateOf,
      versionOf: () => undefined,
      profileOf: () => OWN_PROFILE,
      isLinked: (peer) => [...node.links].some(({ pop }) => pop === peer),
      reach: async () => undefined,
      known,
      addresses: () => [],
      retire: () => undefined,
      revoke: (list) => this.#revoke(node, list),
      close: async () => {
        if (this.#lives(node)) this.leave(node.pop, false);
      },
      peers: {
        self: node.pop,
        connected: () => [...node.links].map(({ pop }) => pop),
        roundTripMs: (peer) => {
          const other = this.#nodes.get(peer);
          return other && node.links.has(other) ? this.links.roundTripMs(node.index, other.index) : undefined;
        },
        watch: (listener) => {
          node.watchers.add(listener);
          return () => void node.watchers.delete(listener);
        },
      },
      gossip: typedGossip({
        publish: async (topic, bytes) => this.#publish(node, topic, bytes),
        subscribe: (topic, receive) => void node.receivers.set(topic.id, receive),
      }),
      streams: typedStreams({
        call: (peer, protocol, request, options) => this.#call(node, peer, protocol, request, options),
        handle: (protocol, handler) => void node.handlers.set(protocol.id, handler),
      }),
    };
  }

  #publish(node: Node, topic: GossipTopic, bytes: Uint8Array): void {
    if (bytes.length > topic.message.maxBytes)
      throw new PresageError('WIRE_TOO_LARGE', `${topic.id}: too large`);
    if (!this.#lives(node)) return;
    // One copy for all receivers, so that a broadcast is decoded once.
    const copy = new Uint8Array(bytes);
    this.#tap.published?.(node.pop, topic.name, copy);
    for (const to of this.#nodes.values()) {
      if (to === node) continue;
      const said = node.tampering ? node.tampering.gossip(topic.name, copy, to.index) : [copy];
      for (const message of said)
        this.links.carry(node.index, to.index, () => this.#receive(to, node.pop, topic, message));
    }
  }

  #receive(to: Node, author: PopId, topic: GossipTopic, bytes: Uint8Array): void {
    if (!this.#lives(to) || to.revocations.revoked.has(author)) return;
    const receive = to.receivers.get(topic.id);
    if (!receive) return;
    const judged = async () => {
      const verdict = await receive(author, bytes);
      if (verdict.verdict === 'reject') this.#tap.rejected?.(to.pop, author, topic.name, verdict.code);
    };
    judged().catch((error: unknown) => this.#tap.rejected?.(to.pop, author, topic.name, codeOf(error)));
  }

  #call(
    node: Node,
    peer: PopId,
    protocol: StreamProtocol,
    request: Uint8Array,
    { deadlineMs, signal, onPart }: CallOptions,
  ): Promise<Uint8Array> {
    const to = this.#nodes.get(peer);
    return new Promise((resolve, reject) => {
      if (!this.#lives(node)) return;
      if (request.length > protocol.request.maxBytes) return reject(new PresageError('WIRE_TOO_LARGE'));
      if (!to || !node.links.has(to)) return reject(new PresageError('PEER_UNKNOWN'));
      if (signal?.aborted) return reject(new PresageError('CANCELLED'));
      const queue = this.#queue(node, to, protocol);
      if (queue.waiting.length >= WAITING_CALLS) return reject(new PresageError('PEER_BUSY'));
      const stall = CONTENT_PROTOCOLS.includes(protocol.name) && this.#stalls.get(peer);
      if (stall) this.#tap.calledStalled?.({ from: node.pop, stall, protocol: protocol.id, request, signal });
      let begun = false;
      let settled = false;
      const settle = (act: () => void) => {
        if (settled) return;
        settled = true;
        cancel();
        signal?.removeEventListener('abort', aborted);
        this.#calls.delete(call);
        if (begun) {
          queue.outstanding -= 1;
          queue.waiting.shift()?.();
        }
        if (node.life.alive) act();
      };
      const fail = (error: PresageError) => settle(() => reject(error));
      const handling = signal ? new AbortController() : NEVER_CANCELLED;
      const aborted = () => {
        fail(new PresageError('CANCELLED'));
        this.links.stream(node.index, to.index, () => this.#lives(to) && handling.abort());
      };
      const call: Call = {
        from: node,
        to,
        fail,
        slots: queue.slots,
        signal: handling.signal,
        onPart: (bytes) => void (!settled && node.life.alive && onPart?.(bytes)),
        lost: () => void (signal && this.#lives(to) && handling.abort()),
      };
      const cancel = this.#clock.after(deadlineMs, () => fail(new PresageError('PEER_TIMEOUT')));
      signal?.addEventListener('abort', aborted, { once: true });
      this.#calls.add(call);
      const begin = () => {
        if (settled) {
          queue.waiting.shift()?.();
          return;
        }
        begun = true;
        queue.outstanding += 1;
        this.#ask(call, protocol, new Uint8Array(request), (reply) => settle(() => resolve(reply)));
      };
      if (queue.outstanding < protocol.concurrency) begin();
      else queue.waiting.push(begin);
    });
  }

  #queue(from: Node, to: Node, protocol: StreamProtocol): CallQueue {
    const queues = from.queues.get(to) ?? new Map<string, CallQueue>();
    from.queues.set(to, queues);
    const slots = to.slots.get(protocol.id) ?? new CallSlots(protocol);
    to.slots.set(protocol.id, slots);
    const queue = queues.get(protocol.id) ?? { outstanding: 0, waiting: [], slots: slots.open(from.pop) };
    queues.set(protocol.id, queue);
    return queue;
  }

  /** Delivers a request to the handler of the peer, and the reply to the caller. */
  #ask(
    { from, to, slots, signal, fail: failed, onPart }: Call,
    protocol: StreamProtocol,
    request: Uint8Array,
    answered: (reply: Uint8Array) => void,
  ): void {
    const said = from.tampering ? from.tampering.request(protocol.name, request, to.index) : request;
    if (!said) return;
    // As with TCP, nothing overtakes a frame that is late or lost.
    const frames: { act(): void; hasArrived: boolean }[] = [];
    const back = (act: () => void) => {
      if (!this.#lives(to)) return;
      const frame = { act, hasArrived: false };
      frames.push(frame);
      this.links.stream(to.index, from.index, () => {
        frame.hasArrived = true;
        while (frames[0]?.hasArrived) frames.shift()?.act();
      });
    };
    const send: SendPart = async (pieces) => {
      const part = Buffer.concat(pieces);
      await this.#stalls.get(to.pop);
      const told = to.tampering ? to.tampering.reply(protocol.name, part, from.index, said) : part;
      if (told) back(() => onPart(told));
    };
    const refused = (error: unknown) => {
      const code = codeOf(error);
      back(() => failed(new PresageError('PEER_REFUSED', `the peer refused: ${code}`, { code })));
    };
    this.links.stream(from.index, to.index, () => {
      if (!this.#lives(to)) return;
      const handler = to.handlers.get(protocol.id);
      // There is no handler until the actors of the peer have started.
      const release = handler && slots.take(said.length);
      if (!release) return back(() => failed(new PresageError('PEER_BUSY')));
      const handled = handler(from.pop, said, signal, send).finally(() => {
        const stall = this.#stalls.get(to.pop);
        return stall && CONTENT_PROTOCOLS.includes(protocol.name) ? stall.then(release) : release();
      });
      handled.then((reply) => {
        if (reply.length > protocol.reply.maxBytes) return refused(new PresageError('WIRE_TOO_LARGE'));
        const copy = new Uint8Array(reply);
        const told = to.tampering ? to.tampering.reply(protocol.name, copy, from.index, said) : copy;
        if (!told) return;
        if (this.#lives(to)) this.#tap.replied?.(to.pop, from.pop, protocol.name, told);
        back(() => answered(told));
      }, refused);
    });
  }
}

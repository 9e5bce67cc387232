import { Directory } from '../../../node/p2p/network/directory.ts';
import { OWN_PROFILE } from '../../../node/p2p/network/mesh.ts';
import type { Network } from '../../../node/p2p/network/network.ts';
import { FAREWELL_PROTOCOL } from '../../../protocol/cluster/charter/standing.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { type GossipReceiver, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { type CallHandler, type CallOptions, typedStreams } from '../../../protocol/core/ports/streams.ts';
import { EPOCH_MS, type ProcessLife, type VirtualClock } from '../world/clock.ts';
import type { VirtualNetwork } from '../world/links.ts';
import type { Joining, SimulatedNetwork } from '../world/pop.ts';

/** Interval at which machines dial each other and notice dead connections, ms. */
const TICK_MS = 700;
const NEVER_CANCELLED = new AbortController().signal;
const FIELDS = { addresses: [], transfer: { fingerprint: '0'.repeat(64), addresses: [] }, version: '1.0.0' };

/** One run of a machine. */
interface Node {
  readonly index: number;
  readonly pop: PopId;
  readonly life: ProcessLife;
  readonly directory: Directory;
  readonly receivers: Map<string, GossipReceiver<Uint8Array>>;
  readonly handlers: Map<string, CallHandler<Uint8Array, Uint8Array>>;
  readonly watchers: Set<(peer: PopId, up: boolean) => void>;
  /** The oldest connection comes first. */
  readonly links: Set<Node>;
  members: Uint8Array | undefined;
}

/**
 * A network of machines, of which several may have one key. Each knows only what its own `Directory` has learned, from
 * admission and from the records that peers exchange, so it can miss a PoP, and refuses expired and retired ones.
 */
export class MachineNetwork implements SimulatedNetwork {
  /** Called with the indexes of two machines that have connected. */
  onLink: (a: number, b: number) => void = () => undefined;
  readonly links: VirtualNetwork;
  readonly #clock: VirtualClock;
  readonly #random: Random;
  readonly #nodes = new Map<number, Node>();
  /** For each machine, the runs that it has met together with another one of their key. */
  readonly #twins = new Map<number, Set<Node>>();

  constructor(links: VirtualNetwork, clock: VirtualClock, random: Random) {
    this.links = links;
    this.#clock = clock;
    this.#random = random;
    this.#tick();
  }

  join(
    index: number,
    { pop }: Certificate,
    life: ProcessLife,
    { known, membership, onRevocations }: Joining,
  ): Network {
    const directory = new Directory(
      { ...membership, self: pop },
      {
        now: () => EPOCH_MS + this.#clock.now,
        learned: ({ certificate }, bytes) => known.put(certificate.pop, bytes),
        revoked: (_, list) => {
          onRevocations(list);
          this.#exchange(node);
        },
      },
    );
    directory.setOwn(FIELDS);
    for (const card of known.cards) directory.learn(card);
    const node: Node = {
      index,
      pop,
      life,
      directory,
      receivers: new Map(),
      handlers: new Map(),
      watchers: new Set(),
      links: new Set(),
      members: undefined,
    };
    this.#nodes.set(index, node);
    return this.#portsOf(node);
  }

  leave(): void {
    // The peers notice the loss with a later tick.
  }

  areLinked(a: number, b: number): boolean {
    const [one, other] = [this.#nodes.get(a), this.#nodes.get(b)];
    return !!one && !!other && one.links.has(other) && this.#works(one, other);
  }

  #tick(): void {
    const nodes = [...this.#nodes.values()].filter(({ life }) => life.alive);
    for (const node of nodes) {
      for (const other of [...node.links])
        if (!this.#admit(node, other) || (!this.#works(node, other) && this.#random.float() < 0.3))
          this.#unlink(node, other);
      for (const other of nodes)
        if (node.index < other.index && !node.links.has(other) && this.#random.float() < 0.7)
          this.#dial(node, other);
    }
    this.#clock.after(TICK_MS, () => this.#tick());
  }

  #works(a: Node, b: Node): boolean {
    const { links } = this;
    return (
      a.life.alive && b.life.alive && !links.severed(a.index, b.index) && !links.severed(b.index, a.index)
    );
  }

  #admit(a: Node, b: Node): boolean {
    const accepts = ({ directory, pop }: Node, other: Node) =>
      !directory.isRetired(pop) && directory.certificateOf(other.pop) !== undefined;
    return accepts(a, b) && accepts(b, a);
  }

  #dial(a: Node, b: Node): void {
    const now = EPOCH_MS + this.#clock.now;
    const isHopeless = ({ directory, pop }: Node) =>
      directory.own.certificate.expiry <= now || directory.isRetired(pop);
    if (a.pop === b.pop || !this.#works(a, b) || isHopeless(a) || isHopeless(b)) return;
    if (a.directory.isRevoked(b.pop) || b.directory.isRevoked(a.pop)) return;
    a.directory.check(b.directory.own.signed, b.pop);
    b.directory.check(a.directory.own.signed, a.pop);
    if (!this.#admit(a, b)) {
      this.#dismiss(a, b);
      this.#dismiss(b, a);
      return;
    }
    this.#add(a, b);
    this.#add(b, a);
    this.#exchange(a);
    this.#exchange(b);
    this.onLink(a.index, b.index);
  }

  #dismiss(from: Node, to: Node): void {
    const { members, directory } = from;
    if (members && directory.isRetired(to.pop))
      this.#call(from, to, FAREWELL_PROTOCOL.id, members, { deadlineMs: 1_000 }).catch(() => undefined);
  }

  #add(node: Node, peer: Node): void {
    const same = [...node.links].filter(({ pop }) => pop === peer.pop);
    node.links.add(peer);
    // As in the daemon, a new connection makes a PoP ask which of the earlier ones still reply.
    const twins = same.filter((one) => this.#works(node, one));
    for (const dead of same) if (!twins.includes(dead)) this.#unlink(node, dead);
    if (twins.length > 0)
      this.#twins.set(node.index, new Set([...(this.#twins.get(node.index) ?? []), ...twins, peer]));
    if (same.length === 0) for (const watcher of node.watchers) watcher(peer.pop, true);
  }

  #unlink(a: Node, b: Node): void {
    for (const [node, peer] of [[a, b] as const, [b, a] as const]) {
      if (!node.links.delete(peer) || !node.life.alive || this.#linksTo(node, peer.pop).length > 0) continue;
      for (const watcher of node.watchers) watcher(peer.pop, false);
    }
  }

  #linksTo(node: Node, peer: PopId): Node[] {
    return [...node.links].filter(({ pop }) => pop === peer);
  }

  #exchange(from: Node): void {
    for (const message of [from.directory.exchange(true), ...from.directory.forks()])
      for (const to of from.links)
        this.links.stream(from.index, to.index, () => to.life.alive && to.directory.receive(message));
  }

  /** A twin counts until its port refuses connections. */
  #clonesAt({ index, directory }: Node): PopId[] {
    const twins = this.#twins.get(index) ?? new Set();
    for (const twin of twins)
      if (!twin.life.alive && !this.links.severed(index, twin.index)) twins.delete(twin);
    const byKey = Map.groupBy(twins, ({ pop }) => pop);
    return [...byKey].flatMap(([pop, runs]) => (runs.length > 1 && !directory.isRetired(pop) ? [pop] : []));
  }

  #call(
    from: Node,
    to: Node,
    id: string,
    request: Uint8Array,
    { deadlineMs }: CallOptions,
  ): Promise<Uint8Array> {
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
    const cancel = this.#clock.after(
      deadlineMs,
      from.life.while(() => reject(new PresageError('PEER_TIMEOUT'))),
    );
    const reply = (settle: () => void) => {
      if (!to.life.alive) return;
      this.links.stream(
        to.index,
        from.index,
        from.life.while(() => {
          cancel();
          settle();
        }),
      );
    };
    const copy = new Uint8Array(request);
    const answer = () => {
      const handled = to.handlers.get(id)?.(from.pop, copy, NEVER_CANCELLED, async () => undefined);
      (handled ?? Promise.reject(new PresageError('PEER_BUSY'))).then(
        (bytes) => reply(() => resolve(new Uint8Array(bytes))),
        (error: unknown) =>
          reply(() => reject(new PresageError('PEER_REFUSED', 'refused', { code: codeOf(error) }))),
      );
    };
    if (from.life.alive) this.links.stream(from.index, to.index, to.life.while(answer));
    return promise;
  }

  #publish(from: Node, id: string, bytes: Uint8Array): void {
    const copy = new Uint8Array(bytes);
    for (const to of from.life.alive ? from.links : []) {
      const receive = () =>
        to.directory.certificateOf(from.pop) && void to.receivers.get(id)?.(from.pop, copy);
      this.links.carry(from.index, to.index, to.life.while(receive));
    }
  }

  #portsOf(node: Node): Network {
    const { directory, pop: self } = node;
    const isLinked = (peer: PopId) => this.#linksTo(node, peer).length > 0;
    return {
      self,
      certificateOf: (pop) => (pop === self ? directory.own.certificate : directory.certificateOf(pop)),
      lastCertificateOf: (pop) =>
        pop === self ? directory.own.certificate : directory.lastCertificateOf(pop),
      known: () => directory.known(),
      everKnown: () => directory.everKnown(),
      isExcluded: (pop) => directory.isRevoked(pop) || directory.isRetired(pop),
      clones: () => this.#clonesAt(node),
      versionOf: () => undefined,
      profileOf: (pop) => (isLinked(pop) ? OWN_PROFILE : undefined),
      isLinked,
      reach: async () => undefined,
      addresses: () => [],
      revoke: (list) => directory.revoke(list),
      renew: (signed) => {
        directory.renew(signed);
        this.#exchange(node);
      },
      retire: ({ retired, signed }) => {
        node.members = signed;
        directory.retire(retired.map(({ pop }) => pop));
        for (const other of [...node.links]) if (!this.#admit(node, other)) this.#unlink(node, other);
      },
      close: async () => undefined,
      peers: {
        self,
        connected: () => [...new Set([...node.links].map(({ pop }) => pop))],
        roundTripMs: (peer) => (isLinked(peer) ? this.links.roundTripMs(0, 0) : undefined),
        watch: (listener) => {
          node.watchers.add(listener);
          return () => void node.watchers.delete(listener);
        },
      },
      gossip: typedGossip({
        publish: async ({ id }, bytes) => this.#publish(node, id, bytes),
        subscribe: ({ id }, receive) => void node.receivers.set(id, receive),
      }),
      streams: typedStreams({
        call: async (peer, { id }, request, options) => {
          const [to, ...others] = this.#linksTo(node, peer);
          if (!to) throw new PresageError('PEER_UNKNOWN');
          for (const other of options.everyMachine ? others : [])
            this.#call(node, other, id, request, options).catch(() => undefined);
          return this.#call(node, to, id, request, options);
        },
        handle: ({ id }, handler) => void node.handlers.set(id, handler),
      }),
    };
  }
}

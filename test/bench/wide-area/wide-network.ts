import type { VirtualClock } from '../../sim/world/clock.ts';
import type { Overlay } from './overlay.ts';
import type { WideArea } from './round-trips.ts';

/** Message size from which gossipsub 1.2 sends IDONTWANT to its mesh, as configured in the daemon. */
const IDONTWANT_BYTES = 4096;
/** Size of an IDONTWANT for one message id, including framing. */
const IDONTWANT_SAID_BYTES = 56;
/** Number of heartbeats in which a message is advertised, each time to `IHAVE_PEERS` peers outside the mesh. */
const IHAVE_HEARTBEATS = 3;
const IHAVE_PEERS = 3;
/** Size of an IHAVE for one message id, including framing. */
const IHAVE_BYTES = 48;
/** Overhead of each copy of a gossip message: author, sequence number, signature and key. */
const GOSSIP_BYTES = 38 + 8 + 64 + 36;
/** Header of a frame on a stream. */
const FRAME_BYTES = 9;
/** Round trips to set up a connection: TCP, TLS, yamux, protocol negotiation and admission. */
const DIAL_ROUND_TRIPS = 5;

/** CPU time of a PoP for a new message, including signature verification, and for a duplicate. */
export interface Service {
  readonly firstMs: number;
  readonly copyMs: number;
}

/** Total traffic of all PoPs on one topic or protocol. Each byte counts once. */
export interface Traffic {
  /** Gossip messages published, or messages on streams. */
  messages: number;
  /** Copies of gossip messages that arrived, the first included; for streams as many as messages. */
  copies: number;
  bytes: number;
  /** Bytes of IHAVE and IDONTWANT control messages. */
  controlBytes: number;
}

export interface Publication {
  readonly topic: string;
  readonly from: number;
  readonly length: number;
  /** Whether the author sends to all its peers instead of only its mesh. */
  readonly flood: boolean;
  readonly heard: (to: number) => void;
  /** Called for every copy that is sent. */
  readonly copied?: () => void;
}

/**
 * A lossless network with wide-area delays. Gossip travels hop by hop along a mesh, and each PoP handles one message at
 * a time. Streams are direct, over connections that are dialed on demand.
 */
export class WideNetwork {
  readonly #clock: VirtualClock;
  readonly #area: WideArea;
  readonly #overlay: Overlay;
  readonly #service: Service;
  readonly #busyUntil: Float64Array;
  readonly #dials = new Map<number, number>();
  readonly #traffic = new Map<string, Traffic>();

  constructor(clock: VirtualClock, area: WideArea, overlay: Overlay, service: Service) {
    [this.#clock, this.#area, this.#overlay, this.#service] = [clock, area, overlay, service];
    this.#busyUntil = new Float64Array(area.pops);
  }

  /** Returns the traffic of a topic or protocol since the last `reset`. */
  traffic(name: string): Traffic {
    let traffic = this.#traffic.get(name);
    if (!traffic) {
      traffic = { messages: 0, copies: 0, bytes: 0, controlBytes: 0 };
      this.#traffic.set(name, traffic);
    }
    return traffic;
  }

  reset(): void {
    this.#traffic.clear();
  }

  publish(publication: Publication): void {
    const { topic, from, length, flood } = publication;
    this.traffic(topic).messages += 1;
    new Spreading(this, publication, {
      bytes: GOSSIP_BYTES + topic.length + length,
      quiet: length >= IDONTWANT_BYTES,
    }).publish(from, flood ? this.#overlay.links[from]! : this.#overlay.mesh[from]!);
  }

  /** Sends a message on a stream. The empty reply counts as traffic too. */
  send(protocol: string, from: number, to: number, length: number, deliver: () => void): void {
    const traffic = this.traffic(protocol);
    traffic.messages += 1;
    traffic.copies += 1;
    traffic.bytes += length + 2 * FRAME_BYTES;
    const oneWayMs = this.#area.oneWayMs(from, to);
    const now = this.#clock.now;
    let readyAt = now;
    if (!this.#overlay.links[from]!.has(to)) {
      const pair = Math.min(from, to) * this.#area.pops + Math.max(from, to);
      readyAt = this.#dials.get(pair) ?? now + 2 * DIAL_ROUND_TRIPS * oneWayMs;
      this.#dials.set(pair, readyAt);
      if (readyAt <= now) this.#connect(from, to);
    }
    const arrives = Math.max(now, readyAt) + oneWayMs;
    this.#clock.after(arrives - now, () => {
      this.#connect(from, to);
      this.handle(to, this.#service.firstMs, deliver);
    });
  }

  #connect(a: number, b: number): void {
    this.#overlay.links[a]!.add(b);
    this.#overlay.links[b]!.add(a);
  }

  /** Queues `ms` of work on the thread of a PoP. */
  handle(pop: number, ms: number, done: () => void): void {
    const now = this.#clock.now;
    const end = Math.max(now, this.#busyUntil[pop]!) + ms;
    this.#busyUntil[pop] = end;
    this.#clock.after(end - now, done);
  }

  first(pop: number, done: () => void): void {
    this.handle(pop, this.#service.firstMs, done);
  }

  again(pop: number): void {
    this.#busyUntil[pop] = Math.max(this.#clock.now, this.#busyUntil[pop]!) + this.#service.copyMs;
  }

  carry(from: number, to: number, arrive: () => void): void {
    this.#clock.after(this.#area.oneWayMs(from, to), arrive);
  }

  mesh(pop: number): ReadonlySet<number> {
    return this.#overlay.mesh[pop]!;
  }

  /** Counts the IHAVE messages that a PoP sends for one message. */
  advertise(pop: number, topic: string): void {
    const others = this.#overlay.links[pop]!.size - this.mesh(pop).size;
    this.traffic(topic).controlBytes += IHAVE_HEARTBEATS * Math.min(others, IHAVE_PEERS) * IHAVE_BYTES;
  }
}

/** The propagation of one gossip message. */
class Spreading {
  readonly #network: WideNetwork;
  readonly #message: Publication;
  readonly #bytes: number;
  readonly #quiet: boolean;
  readonly #seen = new Set<number>();
  /** Links on which an IDONTWANT has arrived, as `sender * 4096 + receiver` of the suppressed copy. */
  readonly #unwanted = new Set<number>();

  constructor(network: WideNetwork, message: Publication, options: { bytes: number; quiet: boolean }) {
    this.#network = network;
    this.#message = message;
    this.#bytes = options.bytes;
    this.#quiet = options.quiet;
    this.#seen.add(message.from);
  }

  publish(from: number, to: Iterable<number>): void {
    this.#network.advertise(from, this.#message.topic);
    this.#leave(from, to);
  }

  #leave(from: number, to: Iterable<number>): void {
    const traffic = this.#network.traffic(this.#message.topic);
    for (const peer of to) {
      if (this.#unwanted.has(from * 4096 + peer)) continue;
      traffic.copies += 1;
      traffic.bytes += this.#bytes;
      this.#message.copied?.();
      this.#network.carry(from, peer, () => this.#arrive(from, peer));
    }
  }

  #arrive(from: number, at: number): void {
    if (this.#seen.has(at)) {
      this.#network.again(at);
      return;
    }
    this.#seen.add(at);
    this.#network.first(at, () => {
      const mesh = this.#network.mesh(at);
      if (this.#quiet) this.#decline(at, from, mesh);
      this.#message.heard(at);
      this.#network.advertise(at, this.#message.topic);
      this.#leave(
        at,
        [...mesh].filter((peer) => peer !== from),
      );
    });
  }

  /** Sends IDONTWANT to the mesh. Peers that receive it in time do not send their copy. */
  #decline(at: number, from: number, mesh: ReadonlySet<number>): void {
    const traffic = this.#network.traffic(this.#message.topic);
    for (const peer of mesh) {
      if (peer === from) continue;
      traffic.controlBytes += IDONTWANT_SAID_BYTES;
      this.#network.carry(at, peer, () => this.#unwanted.add(peer * 4096 + at));
    }
  }
}

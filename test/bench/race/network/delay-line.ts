// A thread that writes each IP packet back to the TUN device after half a round trip. Not every kernel has netem.
import { readSync, writeSync } from 'node:fs';
import { setPriority } from 'node:os';
import { workerData } from 'node:worker_threads';
import koffi from 'koffi';
import { BYTES_PER_MS, CLIENTS, ORIGIN, roundTripOf, SITES, type World } from '../worlds.ts';
import { IP_AT, survivors, TCP_AT } from './loss.ts';
import { CONTENDERS_MAX, FIRST_PORT, PORTS, SERVICES } from './ports.ts';

/** Shared counters. The first three have an entry for each port from `FIRST_PORT` on. */
export interface Counters {
  /** Bytes of whole IP packets. */
  readonly bytes: Float64Array;
  readonly connections: Float64Array;
  /** How often a server sent data after its client had. */
  readonly exchanges: Float64Array;
  /** Bytes of TCP's payload that have left each site of each contender. */
  readonly sent: Float64Array;
  /** Its only entry has the bytes of all packets that are not from or to clients. */
  readonly backbone: Float64Array;
  /** Packets by the whole ms by which they were late. The last entry includes all later ones. */
  readonly lateness: Float64Array;
}

export interface DelayLineTask {
  /** File descriptor of the TUN device. */
  readonly tun: number;
  readonly world: World;
  readonly counters: Counters;
}

/** One direction between two sites, for one contender. On a shared link, the first to start would slow the others. */
interface Link {
  readonly delayMs: number;
  /** A packet with a `downlink` has yet to pass that. */
  readonly queue: {
    readonly due: number;
    readonly packet: Buffer;
    readonly downlink?: Downlink | undefined;
  }[];
  /** Time at which all queued packets will have been sent, ms. */
  freeAt: number;
}

interface Downlink extends Link {
  readonly mbit: number;
}

/** An uplink drops a packet that would wait longer, ms. */
const QUEUE_MS = 100;
const IP_BYTES = TCP_AT - IP_AT;
const SYN = 0x02;
const ACK = 0x10;
const POLLIN = 1;
const IDLE_MS = 500;

const { tun, world, counters } = workerData as DelayLineTask;
const ppoll = koffi.load(null).func('int ppoll(void *, unsigned long, void *, void *)');
const polled = Int32Array.of(tun, POLLIN);
const timeout = new BigInt64Array(2);
const buffer = Buffer.alloc(IP_AT + 65_536);
const ip = buffer.subarray(IP_AT);
const tcp = ip.subarray(IP_BYTES);
const links = Array.from(
  { length: CONTENDERS_MAX * SITES * SITES },
  (_, index): Link => ({
    delayMs: roundTripOf(world, Math.floor(index / SITES) % SITES, index % SITES) / 2,
    queue: [],
    freeAt: 0,
  }),
);
const acknowledgments = links.map((link): Link => ({ ...link, queue: [] }));
const mbitOf = (site: number) => (site === ORIGIN ? world.uplinkMbit : world.linksMbit?.[site]);
const downlinks = Array.from({ length: CONTENDERS_MAX * SITES }, (_, index): Downlink | undefined => {
  const mbit = world.isDuplex && mbitOf(index % SITES);
  return mbit ? { mbit, delayMs: 0, queue: [], freeAt: 0 } : undefined;
});
const busyLinks = new Set<Link>();
/** Like `Link.freeAt`, for the uplink of each contender's sites. */
const uplinks = new Float64Array(CONTENDERS_MAX * SITES);
/** Connections on which the client sent the last data. */
const asking = new Set<number>();

function add(counter: Float64Array, index: number, amount = 1): void {
  counter[index] = (counter[index] ?? 0) + amount;
}

function count(service: number, from: number, to: number, length: number): void {
  const source = tcp.readUInt16BE(0);
  const target = tcp.readUInt16BE(2);
  add(counters.bytes, service, length);
  if (tcp[13] === SYN) add(counters.connections, service);
  const hasData = length > IP_BYTES + 4 * (tcp.readUInt8(12) >> 4);
  if (!hasData) return;
  if (source > target) asking.add((source * SITES + from) * SITES + to);
  else if (asking.delete((target * SITES + to) * SITES + from)) add(counters.exchanges, service);
}

/** Returns the site of the address at an offset of the packet; see `addressOf` and `clientNetwork`. */
const siteAt = (at: number): number =>
  ip[at + 1]! < 128 ? ip[at + 2]! : CLIENTS + ((ip[at + 1]! - 128) >> 4);

function receive(): void {
  const length = readSync(tun, buffer);
  const from = siteAt(12);
  const to = siteAt(16);
  const service = Math.min(tcp.readUInt16BE(0), tcp.readUInt16BE(2)) - FIRST_PORT;
  const isKnown = service >= 0 && service < PORTS;
  const contender = isKnown ? Math.floor(service / SERVICES.length) : 0;
  const payload = ip[9] === 6 ? length - TCP_AT - 4 * (tcp.readUInt8(12) >> 4) : 0;
  const isExempt = world.isDuplex && payload === 0 && tcp[13] === ACK;
  const link = (isExempt ? acknowledgments : links)[(contender * SITES + from) * SITES + to];
  const isTcpOrUdp = ip[0] === 0x45 && (ip[9] === 6 || ip[9] === 17);
  if (!isTcpOrUdp || !link || from >= SITES || to >= SITES) return;
  let leavesAt = performance.now();
  const uplinkMbit = !isExempt && mbitOf(from);
  if (uplinkMbit) {
    const uplink = contender * SITES + from;
    if (uplinks[uplink]! > leavesAt + QUEUE_MS) return;
    leavesAt = Math.max(leavesAt, uplinks[uplink]!) + length / (125 * uplinkMbit);
    uplinks[uplink] = leavesAt;
  }
  if (Math.max(from, to) < CLIENTS) add(counters.backbone, 0, length - IP_AT);
  if (isKnown) count(service, from, to, length - IP_AT);
  add(counters.sent, contender * SITES + from, payload);
  const downlink = isExempt ? undefined : downlinks[contender * SITES + to];
  link.freeAt = Math.max(link.freeAt, leavesAt) + length / BYTES_PER_MS;
  const whole = Buffer.from(buffer.subarray(0, length));
  for (const packet of world.loss ? survivors(whole, world.loss) : [whole])
    link.queue.push({ due: link.freeAt + link.delayMs, packet, downlink });
  busyLinks.add(link);
}

/** Queues a packet that has reached the link of its receiver, unless that is full. Returns when the link is free. */
function descend(link: Downlink, packet: Buffer, at: number): number {
  if (link.freeAt > at + QUEUE_MS) return link.freeAt;
  link.freeAt = Math.max(link.freeAt, at) + packet.length / (125 * link.mbit);
  link.queue.push({ due: link.freeAt, packet });
  busyLinks.add(link);
  return link.freeAt;
}

/** Sends the packets that are due, and returns the time until the next one is, ms. */
function send(): number {
  const now = performance.now();
  let next = now + IDLE_MS;
  for (const link of busyLinks) {
    const { queue } = link;
    for (let first = queue[0]; first && first.due <= now; first = queue[0]) {
      queue.shift();
      if (first.downlink) next = Math.min(next, descend(first.downlink, first.packet, first.due));
      else writeSync(tun, first.packet);
      add(counters.lateness, Math.min(counters.lateness.length - 1, Math.floor(now - first.due)));
    }
    if (queue[0]) next = Math.min(next, queue[0].due);
    else busyLinks.delete(link);
  }
  return Math.max(0, next - performance.now());
}

// A busy contender must not lengthen the distances.
setPriority(-20);
for (;;) {
  timeout[1] = BigInt(Math.round(1e6 * send()));
  if (ppoll(polled, 1, timeout, null) > 0) receive();
}

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { openSync, writeFileSync } from 'node:fs';
import { Worker } from 'node:worker_threads';
import { CLIENTS, ORIGIN, SITES, type World } from '../worlds.ts';
import type { Counters, DelayLineTask } from './delay-line.ts';
import { Namespace, systemCall } from './namespaces.ts';
import {
  addressOf,
  CONTENDERS,
  CONTENDERS_MAX,
  type ContenderName,
  FIRST_PORT,
  gatewayOf,
  PORTS,
  portOf,
  type Service,
} from './ports.ts';

const TUNSETIFF = 0x4004_54ca;
const TUNSETOFFLOAD = 0x4004_54d0;
/** IFF_TUN, IFF_NO_PI and IFF_VNET_HDR. */
const TUN_FLAGS = 0x5001;
/** TUN_F_CSUM and TUN_F_TSO4. Like a network card, the device then handles segments in batches, which saves time. */
const OFFLOADS = 3;
const LATE_MAX_MS = 100;

/** What a service has sent between sites. */
export interface Traffic {
  readonly bytes: number;
  readonly connections: number;
  /** Requests with their responses, including those of TLS handshakes. Each takes a round trip. */
  readonly exchanges: number;
}

const sharedArray = (length: number) => new Float64Array(new SharedArrayBuffer(8 * length));

export function ip(...commands: string[]): void {
  execFileSync('ip', ['-batch', '-'], { input: commands.join('\n') });
}

export function sysctl(name: string, value: string | number): void {
  writeFileSync(`/proc/sys/net/ipv4/${name}`, `${value}`);
}

function openTun(name: string): number {
  const tun = openSync('/dev/net/tun', 'r+');
  const request = Buffer.alloc(40);
  request.write(name);
  request.writeUInt16LE(TUN_FLAGS, 16);
  systemCall('int ioctl(int, unsigned long, void *)')(tun, TUNSETIFF, request);
  systemCall('int ioctl(int, unsigned long, unsigned long)')(tun, TUNSETOFFLOAD, OFFLOADS);
  return tun;
}

function createSite(site: number): Namespace {
  const namespace = new Namespace();
  const link = `site${site}`;
  ip(
    `link add name ${link} type veth peer name eth0 netns ${namespace.path}`,
    `link set dev ${link} up`,
    `address add ${gatewayOf(site)}/24 dev ${link}`,
    `rule add iif ${link} lookup 100`,
  );
  namespace.within(() => {
    // The contenders share a site, and must not learn from each other's connections.
    sysctl('tcp_no_metrics_save', 1);
    // With BBR below, these are the settings of a well-tuned CDN, which Presage gives its own connections anyway.
    sysctl('tcp_slow_start_after_idle', 0);
    sysctl('ip_local_port_range', '32768 60999');
    ip(
      'link set dev lo up',
      // An IPv6 address would appear a second later, and Chromium then aborts its requests.
      'link set dev eth0 addrgenmode none',
      'link set dev eth0 up',
      `address add ${addressOf(site)}/24 dev eth0`,
      `route add 10.0.0.0/8 via ${gatewayOf(site)} congctl bbr`,
    );
  });
  return namespace;
}

/**
 * A namespace for each PoP and for the origin. The namespace of this process routes between them, through the delay
 * line, so handshakes, slow start and idle connections cost what they cost on the Internet.
 */
export class Network {
  readonly #sites: readonly Namespace[];
  readonly #router = openSync('/proc/thread-self/ns/net', 'r');
  readonly #counters: Counters = {
    bytes: sharedArray(PORTS),
    connections: sharedArray(PORTS),
    exchanges: sharedArray(PORTS),
    sent: sharedArray(CONTENDERS_MAX * SITES),
    backbone: sharedArray(1),
    lateness: sharedArray(LATE_MAX_MS + 1),
  };
  /** Resolves when the delay line has started. */
  readonly ready: Promise<unknown>;

  /** Changes the routes of the current namespace, which must be a new one. */
  constructor(world: World) {
    const tun = openTun('wan');
    sysctl('ip_forward', 1);
    for (const device of ['all', 'default', 'wan']) sysctl(`conf/${device}/rp_filter`, 0);
    ip('link set dev lo up', 'link set dev wan txqueuelen 20000 up', 'route add default dev wan table 100');
    const workerData: DelayLineTask = { tun, world, counters: this.#counters };
    this.ready = once(new Worker(new URL('./delay-line.ts', import.meta.url), { workerData }), 'online');
    this.#sites = Array.from({ length: ORIGIN + 1 }, (_, site) => createSite(site));
  }

  /** Calls a synchronous function, whose sockets and processes then belong to a site. */
  at<T>(site: number, work: () => T): T {
    return this.#sites[site]!.within(work);
  }

  /** Lets this thread send from any `clientAddress`, and across the distances of that region. */
  becomeClients(): void {
    const site = createSite(CLIENTS);
    ip(`route add 10.128.0.0/9 via ${addressOf(CLIENTS)}`);
    site.enter();
    ip('route add local 10.128.0.0/9 dev lo');
  }

  /** Limits the rate at which all clients together receive. Like a home router, the link queues packets for 100 ms. */
  limitClients(mbit: number): void {
    const command = `tc qdisc replace dev site${CLIENTS} root tbf rate ${mbit}mbit burst 6k latency 100ms`;
    execFileSync('nsenter', [`--net=/proc/${process.pid}/fd/${this.#router}`, ...command.split(' ')]);
  }

  /** Takes a site off the network, so that it does not even refuse connections. */
  unplug(site: number): void {
    this.at(site, () => ip('route replace blackhole 10.0.0.0/8'));
  }

  /** Returns the file by which `nsenter` enters a site. */
  pathOf(site: number): string {
    return this.#sites[site]!.path;
  }

  resetCounters(): void {
    for (const counter of Object.values(this.#counters)) counter.fill(0);
  }

  traffic(contender: ContenderName | number, service: Service): Traffic {
    const index = portOf(contender, service) - FIRST_PORT;
    const { bytes, connections, exchanges } = this.#counters;
    return { bytes: bytes[index]!, connections: connections[index]!, exchanges: exchanges[index]! };
  }

  sentBytes(contender: ContenderName, site: number): number {
    return this.#counters.sent[CONTENDERS.indexOf(contender) * SITES + site]!;
  }

  /** Returns the bytes between the PoPs and the origin's site, on all ports. */
  backboneBytes(): number {
    return this.#counters.backbone[0]!;
  }

  /** Returns the whole ms by which the latest 1 % of the packets were late. */
  lateMs(): number {
    const { lateness } = this.#counters;
    let rest = 0.99 * lateness.reduce((sum, packets) => sum + packets, 0);
    return lateness.findIndex((packets) => {
      rest -= packets;
      return rest <= 0;
    });
  }
}

import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PresageError } from '../../../protocol/errors.ts';
import { placeAt, places, popAddress } from '../load/places.ts';
import type { FeedEvent } from './event-feed.ts';
import { layOut, type Ports } from './layout.ts';
import type { DemandTime } from './player.ts';
import { Pop, type PopOptions } from './pop.ts';

export interface ClusterOptions {
  readonly pops: number;
  readonly originPort: number;
  readonly time: DemandTime;
  readonly epochMs: number;
  readonly storageBytes: number;
  /** Whether the PoPs run agreement. Otherwise, each plans from its own forecasts. */
  readonly agree: boolean;
}

/** Timeout for all PoPs to connect to each other, ms. */
const MESH_MS = 60_000;
const POLL_MS = 200;

/** The demo's PoPs, with their files in a temporary directory. */
export class Cluster {
  readonly directory: string;
  readonly pops: readonly Pop[];
  readonly ports: Ports;
  /** One message for each daemon that exited unexpectedly. */
  readonly crashes: string[] = [];

  private constructor(directory: string, pops: readonly PopOptions[], ports: Ports, onEvent: EventHandler) {
    this.directory = directory;
    this.ports = ports;
    this.pops = pops.map(
      (place) => new Pop(place, { crashed: (reason) => this.crashes.push(reason), onEvent }),
    );
  }

  /** Writes the cluster's files, without starting the daemons. */
  static async prepare(
    options: ClusterOptions,
    dependencies: { readonly onEvent: EventHandler },
  ): Promise<Cluster> {
    const directory = await mkdtemp(join(tmpdir(), 'presage-demo-'));
    const regions = places(options.pops);
    const pops: PopOptions[] = Array.from({ length: options.pops }, (_, index) => {
      const region = index % regions.length;
      const round = Math.floor(index / regions.length);
      const name = `${placeAt(region).region}${round === 0 ? '' : `-${round + 1}`}`;
      return { name, region, address: popAddress(index), directory: join(directory, name) };
    });
    const addresses = pops.map(({ address }) => address);
    const http = await freePort(addresses, []);
    const dns = await freePort(addresses, [http]);
    const p2p = await freePort(addresses, [http, dns]);
    const ports = { http, dns, p2p, transfer: await freePort(addresses, [http, dns, p2p]) };
    await layOut(directory, { ...options, founders: options.agree, pops, ports });
    return new Cluster(directory, pops, ports, dependencies.onEvent);
  }

  /** Starts the daemons and waits until each is connected to all others. Throws `PEER_TIMEOUT` or `CANCELLED`. */
  async start(signal: AbortSignal): Promise<void> {
    await Promise.race([Promise.all(this.pops.map((pop) => pop.start())), rejectOn(signal)]);
    const began = performance.now();
    for (;;) {
      const states = await Promise.all(
        this.pops.map(async (pop) => ({ name: pop.name, ...(await pop.state()) })),
      );
      if (states.every(({ peersConnected }) => peersConnected >= this.pops.length - 1)) return;
      if (signal.aborted) throw new PresageError('CANCELLED');
      if (performance.now() - began > MESH_MS) {
        const counts = states.map(({ name, peersConnected }) => `${name} ${peersConnected}`);
        throw new PresageError('PEER_TIMEOUT', `not all PoPs connected; peers per PoP: ${counts.join(', ')}`);
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  /** Shuts all daemons down and returns their exit codes by name. */
  async stop(): Promise<Record<string, number | null>> {
    const codes = await Promise.all(
      this.pops.map(async (pop): Promise<[string, number | null]> => [pop.name, await pop.stop()]),
    );
    return Object.fromEntries(codes);
  }

  async remove(): Promise<void> {
    await rm(this.directory, { recursive: true, force: true });
  }
}

type EventHandler = (pop: Pop, event: FeedEvent) => void;
const rejectOn = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => {
    const cancelled = () => reject(new PresageError('CANCELLED'));
    if (signal.aborted) cancelled();
    else signal.addEventListener('abort', cancelled, { once: true });
  });

/** Finds a TCP port that is free on every address and not in `taken`. */
async function freePort(addresses: readonly string[], taken: readonly number[]): Promise<number> {
  for (let attempt = 0; attempt < 50; attempt += 1) {
    // Port 0 lets the system choose one for the first address.
    let port: number | undefined = 0;
    for (const address of addresses) if (port !== undefined) port = await tryPort(address, port);
    if (port !== undefined && !taken.includes(port)) return port;
  }
  throw new PresageError('CONFIG_INVALID', `no port is free on all of ${addresses.join(', ')}`);
}

function tryPort(host: string, port: number): Promise<number | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(undefined));
    server.listen(port, host, () => {
      const address = server.address();
      const found = typeof address === 'object' ? address?.port : undefined;
      server.close(() => resolve(found));
    });
  });
}

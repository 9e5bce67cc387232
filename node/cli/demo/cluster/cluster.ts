import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { DaemonEvent } from '../../../client/events.ts';
import { LOOPBACK, placeAt, places, popAddress } from '../load/places.ts';
import { type LayoutOptions, layOut } from './layout.ts';
import { DemoPop, type PopOptions } from './pop.ts';

export interface ClusterOptions extends Omit<LayoutOptions, 'pops' | 'founders'> {
  readonly pops: number;
  /** Whether the PoPs run consensus. Otherwise, each plans from its own forecasts. */
  readonly agree: boolean;
}

/** Timeout for all PoPs to connect to each other, ms. */
const MESH_MS = 60_000;
const POLL_MS = 200;

/** The demo's PoPs, with their files in a temporary directory. */
export class DemoCluster {
  readonly directory: string;
  readonly pops: readonly DemoPop[];
  /** One message for each daemon that exited unexpectedly. */
  readonly crashes: string[] = [];

  private constructor(directory: string, pops: readonly PopOptions[], onEvent: EventHandler) {
    this.directory = directory;
    this.pops = pops.map(
      (place) => new DemoPop(place, { crashed: (reason) => this.crashes.push(reason), onEvent }),
    );
  }

  /** Writes the cluster's files, without starting the daemons. */
  static async prepare(
    options: ClusterOptions,
    dependencies: { readonly onEvent: EventHandler },
  ): Promise<DemoCluster> {
    const directory = await mkdtemp(join(tmpdir(), 'presage-demo-'));
    const regions = places(options.pops);
    const free = await freePorts(4 * options.pops);
    const pops: PopOptions[] = Array.from({ length: options.pops }, (_, index) => {
      const region = index % regions.length;
      const round = Math.floor(index / regions.length);
      const name = `${placeAt(region).region}${round === 0 ? '' : `-${round + 1}`}`;
      const [http = 0, dns = 0, p2p = 0, transfer = 0] = free.splice(0, 4);
      const ports = { http, dns, p2p, transfer };
      return { name, region, address: popAddress(index), ports, directory: join(directory, name) };
    });
    await layOut(directory, { ...options, founders: options.agree, pops });
    return new DemoCluster(directory, pops, dependencies.onEvent);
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

type EventHandler = (pop: DemoPop, event: DaemonEvent) => void;
const rejectOn = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => {
    const cancelled = () => reject(new PresageError('CANCELLED'));
    if (signal.aborted) cancelled();
    else signal.addEventListener('abort', cancelled, { once: true });
  });

/** Returns ports below the ephemeral ones, which a connection could take before a PoP starts or while it restarts. */
async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  for (let port = randomInt(20_000, 30_000); port < 32_768; port += 1) {
    if (await isFree(port)) ports.push(port);
    if (ports.length === count) return ports;
  }
  throw new PresageError('CONFIG_INVALID', `fewer than ${count} ports are free on ${LOOPBACK}`, {
    remedy: 'Check that the loopback interface is up, and that this user may listen on it.',
  });
}

async function isFree(port: number): Promise<boolean> {
  const sockets = [createServer().listen(port, LOOPBACK), createSocket('udp4').bind(port, LOOPBACK)];
  const results = await Promise.allSettled(sockets.map((socket) => once(socket, 'listening')));
  for (const socket of sockets) socket.close();
  return results.every(({ status }) => status === 'fulfilled');
}

import { randomBytes } from 'node:crypto';
import * as Comlink from 'comlink';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import type { Remote, Thread } from '../../../protocol/core/ports/threads.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { RoutingTable } from '../../../protocol/routing/table.ts';
import { overlap } from '../../config/listeners.ts';
import { publishReport } from '../../platform/thread-report.ts';
import { startThread } from '../../platform/threads.ts';
import type { AskHolders } from '../answers/holders.ts';
import { keyOfText } from '../records/name.ts';
import { ZoneTextRecords } from '../zones/text-records.ts';
import { type ZoneConfig, Zones } from '../zones/zone.ts';
import { type DnsListener, type DnsServer, type DnsServerOptions, probePort } from './server.ts';
import type { DnsThread, ThreadCharter } from './thread.ts';
import type { KeptPair } from './udp.ts';

const HEAP_MB = 256;
const REPORT_MS = 1000;
/** Delay before a thread that died is replaced, real ms. */
const RESTART_MS = 500;

export interface DnsThreadsOptions extends DnsServerOptions {
  /** Threads that share each address (SO_REUSEPORT). */
  readonly threads: number;
  readonly geoDatabase?: string | undefined;
}

export interface DnsThreadsDeps extends Pick<World, 'clock' | 'log' | 'metrics' | 'random'> {
  readonly charter: ThreadCharter;
  /** PoPs that hold a resource now. */
  readonly holders: (key16: Key16) => readonly PopId[] | undefined;
  /** Lets tests intercept threads in order to terminate them. */
  readonly startThread?: typeof startDnsThread | undefined;
}

export const startDnsThread = (): Thread<DnsThread> =>
  startThread<DnsThread>(import.meta.url, './thread', { heapMb: HEAP_MB });

/**
 * Runs DNS servers in worker threads, so that a busy main thread does not delay responses. The operating system
 * distributes clients among them. Each thread gets its own copy of the zones, charter, routing table and short-lived
 * records. A thread that dies is replaced.
 */
export class DnsThreads implements DnsServer {
  readonly #options: DnsThreadsOptions;
  readonly #deps: DnsThreadsDeps;
  readonly #threads = new Set<Thread<DnsThread>>();
  readonly #listeners = new Map<DnsListener, KeptPair | undefined>();
  readonly #texts = new ZoneTextRecords();
  #zones: Zones;
  #zoneConfigs: readonly ZoneConfig[];
  #charter: ThreadCharter;
  #table: RoutingTable | undefined;
  #closed = false;
  #cancelReport: (() => void) | undefined;

  private constructor(options: DnsThreadsOptions, deps: DnsThreadsDeps) {
    // One secret, so that every thread accepts the cookies of the others.
    this.#options = { cookieSecret: Uint8Array.from(randomBytes(16)), ...options };
    this.#deps = deps;
    this.#zones = new Zones(options.zones);
    this.#zoneConfigs = options.zones;
    this.#charter = withoutSecrets(deps.charter);
  }

  static async start(options: DnsThreadsOptions, deps: DnsThreadsDeps): Promise<DnsThreads> {
    const server = new DnsThreads(options, deps);
    await Promise.all(Array.from({ length: options.threads }, () => server.#start()));
    server.#scheduleReport();
    return server;
  }

  async listen(host: string, port: number, kept?: KeptPair): Promise<DnsListener> {
    const isOwn =
      kept?.udp ||
      kept?.tcp ||
      [...this.#listeners.keys()].some(({ address }) => overlap(address, { host, port }));
    let taken = isOwn ? port : await probePort(host, port);
    for (const { remote } of this.#threads) taken = await listenOn(remote, host, taken, kept);
    const listener: DnsListener = {
      address: { host, port: taken },
      close: async () => {
        this.#listeners.delete(listener);
        await this.#broadcast((remote) => remote.stopListening(host, taken));
      },
    };
    this.#listeners.set(listener, kept);
    return listener;
  }

  /** Sends every thread the new table. */
  swap(table: RoutingTable): void {
    this.#table = table;
    const data = table.toData();
    void this.#broadcast((remote) => remote.swap(data));
  }

  /** Sends every thread the new charter, without its secrets. */
  setCharter(charter: ThreadCharter): void {
    this.#charter = withoutSecrets(charter);
    void this.#broadcast((remote) => remote.setCharter(this.#charter));
  }

  /** Lets every thread read the GeoIP database again. */
  openDatabase(path: string): void {
    void this.#broadcast((remote) => remote.openDatabase(path));
  }

  async setText(name: string, value: string, expiresAtMs: number): Promise<void> {
    this.#texts.put(name, value, expiresAtMs, this.#zones, this.#deps.clock.now());
    await this.#broadcast((remote) => remote.setText(name, value, expiresAtMs));
  }

  setZones(zones: readonly ZoneConfig[]): void {
    this.#zones = new Zones(zones);
    this.#zoneConfigs = zones;
    void this.#broadcast((remote) => remote.setZones(zones));
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelReport?.();
    await this.#broadcast((remote) => remote.close());
    await this.#collect();
    await Promise.all([...this.#threads].map((thread) => thread.terminate()));
  }

  async #start(): Promise<void> {
    const { clock, random, holders } = this.#deps;
    const { threads: _, geoDatabase, ...server } = this.#options;
    const ask: AskHolders = async (keys) => keys.map((key) => [key, [...(holders(key) ?? [])]]);
    const thread = (this.#deps.startThread ?? startDnsThread)();
    const { remote, died } = thread;
    try {
      const options = { server: { ...server, zones: [] }, geoDatabase, seed: random.uint32() };
      await remote.start(options, Comlink.proxy(ask));
      // The thread receives all updates from here on. Next, send it the current state.
      this.#threads.add(thread);
      await remote.setCharter(this.#charter);
      await remote.setZones(this.#zoneConfigs);
      if (this.#table) await remote.swap(this.#table.toData());
      for (const { name, value, expiresAtMs } of this.#texts.unexpired(clock.now())) {
        // A record can outlive its zone. The thread would reject it and fail to start.
        if (this.#zones.zoneOf(keyOfText(name))) await remote.setText(name, value, expiresAtMs);
      }
      for (const [{ address }, kept] of this.#listeners)
        await listenOn(remote, address.host, address.port, kept);
    } catch (error) {
      this.#threads.delete(thread);
      await thread.terminate();
      throw coded(error, 'WORKER_FAILED');
    }
    died.catch((error: unknown) => {
      this.#threads.delete(thread);
      if (!this.#closed) this.#replace(error);
    });
  }

  #replace(error: unknown): void {
    this.#deps.metrics.count('errors_total', { code: 'WORKER_FAILED' });
    this.#deps.log.error('dns: worker thread died; restarting it', { error: coded(error).message });
    this.#deps.clock.after(RESTART_MS, () => {
      if (!this.#closed) this.#start().catch((failure: unknown) => this.#replace(failure));
    });
  }

  /** Calls every thread. Failures are only logged, because a dead thread's replacement gets the current state. */
  async #broadcast(call: (remote: Remote<DnsThread>) => Promise<unknown>): Promise<void> {
    await Promise.all(
      [...this.#threads].map(({ remote }) =>
        call(remote).catch((error: unknown) =>
          this.#deps.log.debug('dns: worker thread could not be updated', { error: coded(error).message }),
        ),
      ),
    );
  }

  #collect(): Promise<void> {
    const { metrics, log } = this.#deps;
    return this.#broadcast(async (remote) => publishReport(await remote.report(), metrics, log));
  }

  #scheduleReport(): void {
    this.#cancelReport = this.#deps.clock.after(REPORT_MS, async () => {
      await this.#collect();
      if (!this.#closed) this.#scheduleReport();
    });
  }
}

function withoutSecrets({
  networks,
  countries,
  defaultRegion,
  nearest = false,
  sites,
}: ThreadCharter): ThreadCharter {
  return {
    networks,
    countries,
    defaultRegion,
    nearest,
    sites: sites.map(({ id, hosts }) => ({ id, hosts })),
  };
}

async function listenOn(
  remote: Remote<DnsThread>,
  host: string,
  port: number,
  kept: KeptPair | undefined,
): Promise<number> {
  const outcome = await remote.listen(host, port, kept);
  if (typeof outcome === 'number') return outcome;
  throw new PresageError('CONFIG_INVALID', outcome.message);
}

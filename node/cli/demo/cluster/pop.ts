import { join } from 'node:path';
import { type RpcClient, rpcClient } from '../../../admin/rpc/client.ts';
import { dashboardLink } from '../../../admin/rpc/dashboard-link.ts';
import { type DaemonEvent, followEvents } from '../../../client/events.ts';
import { DEMO_HOST, type Load } from '../load/load.ts';
import { clientAddress } from '../load/places.ts';
import { DemoDaemon } from './daemon.ts';

export interface PopOptions {
  readonly name: string;
  /** Position in `PLACES`. */
  readonly region: number;
  /** The address that DNS returns for it; see `popAddress`. */
  readonly address: string;
  /** Its ports on `LOOPBACK`. */
  readonly ports: Readonly<Record<'http' | 'dns' | 'p2p' | 'transfer', number>>;
  /** Directory with its configuration, its data and its log. */
  readonly directory: string;
}

/** The parts of a PoP's status that the demo needs. */
export interface DemoPopState {
  readonly peersConnected: number;
  /** Whether it is connected to peers and its purge digest equals that of every one of them. */
  readonly purgesInStep: boolean;
  /** Series in its demand history. */
  readonly series: number;
  readonly replicas: number;
  readonly diskBytes: number;
  readonly epoch: number;
}

/** Bytes that a PoP replicated for one reason, and the part that its clients requested. */
export interface ReplicationTotals {
  readonly kind: string;
  readonly bytes: number;
  readonly usedBytes: number;
}

/** Timeout for the acknowledgments of a purge, ms. */
const PURGE_MS = 10_000;
/** Timeout of an RPC call, ms. */
const CALL_MS = 10_000;
/** Requests in one call of `ingest`, and its timeout. */
const INGEST = { requests: 2_000, timeoutMs: 60_000 };

/** A PoP of the demo: its daemon, its RPC and its events. */
export class DemoPop {
  readonly options: PopOptions;
  readonly #daemon: DemoDaemon;
  readonly #rpc: RpcClient;
  readonly #dataDir: string;
  readonly #onEvent: (pop: DemoPop, event: DaemonEvent) => void;
  #following: AbortController | undefined;

  constructor(
    options: PopOptions,
    dependencies: {
      readonly crashed: (reason: string) => void;
      readonly onEvent: (pop: DemoPop, event: DaemonEvent) => void;
    },
  ) {
    this.options = options;
    this.#dataDir = join(options.directory, 'data');
    this.#daemon = new DemoDaemon(options, { crashed: dependencies.crashed });
    this.#rpc = rpcClient(this.#dataDir);
    this.#onEvent = dependencies.onEvent;
  }

  get name(): string {
    return this.options.name;
  }

  get address(): string {
    return this.options.address;
  }

  /** Starts the daemon; resolves when it is ready. */
  async start(): Promise<void> {
    await this.#daemon.start();
    this.#following = new AbortController();
    const options = { types: ['mirror', 'decision'], recent: true, signal: this.#following.signal } as const;
    void this.#forward(await followEvents({ dataDir: this.#dataDir }, options));
  }

  async #forward(events: AsyncIterable<DaemonEvent>): Promise<void> {
    for await (const event of events) this.#onEvent(this, event);
  }

  async kill(): Promise<void> {
    this.#following?.abort();
    await this.#daemon.kill();
  }

  /** Kills the daemon without waiting, for use in an `exit` handler. */
  abandon(): void {
    void this.#daemon.kill();
  }

  /** Shuts the daemon down. Returns its exit code, or `null` if it had to be killed. */
  async stop(): Promise<number | null> {
    this.#following?.abort();
    return this.#daemon.stop();
  }

  dashboardLink(): Promise<string> {
    return dashboardLink(this.#dataDir);
  }

  async state(): Promise<DemoPopState> {
    const [status, { peers }] = await Promise.all([
      this.#rpc.call('status', {}, { timeoutMs: CALL_MS }),
      this.#rpc.call('peers', {}, { timeoutMs: CALL_MS }),
    ]);
    const connected = peers.filter(({ state }) => state === 'connected');
    return {
      peersConnected: status.peers.connected,
      purgesInStep: connected.length > 0 && connected.every(({ purgesInStep }) => purgesInStep === true),
      series: status.demand.series,
      replicas: status.storage.replicas,
      diskBytes: status.storage.diskBytes,
      epoch: status.epoch.number,
    };
  }

  /** Purges, and returns the name and error code of each PoP that has not acknowledged it. */
  async purge(
    target: { readonly url: string } | { readonly tag: string },
    wait = true,
  ): Promise<readonly string[]> {
    const result = await this.#rpc.call(
      'purge',
      { ...target, wait, timeoutMs: PURGE_MS },
      { timeoutMs: PURGE_MS + CALL_MS },
    );
    return result.missing.map(({ name, code }) => `${name} (${code})`);
  }

  /** Imports the past requests of a load, as `presage ingest` does. This PoP passes them to the others. */
  async ingest({ past = [], files }: Load): Promise<void> {
    for (let first = 0; first < past.length; first += INGEST.requests) {
      const observations = past.slice(first, first + INGEST.requests).map(({ at, region, client, path }) => ({
        at,
        client: clientAddress(region, client),
        method: 'GET',
        host: DEMO_HOST,
        url: path,
        status: 200,
        bytes: files.get(path)?.size ?? 0,
      }));
      await this.#rpc.call('ingest', { observations }, { timeoutMs: INGEST.timeoutMs });
    }
  }

  async copies(): Promise<readonly ReplicationTotals[]> {
    return (await this.#rpc.call('accuracy', {}, { timeoutMs: CALL_MS })).copies;
  }

  /** Returns the bytes that this PoP has pulled from peers. */
  async pulledBytes(): Promise<number> {
    const samples = (await this.#rpc.get('/metrics', { timeoutMs: CALL_MS })).matchAll(
      /^presage_pulled_bytes_total\S* (\S+)$/gm,
    );
    return [...samples].reduce((sum, [, bytes]) => sum + Number(bytes), 0);
  }
}

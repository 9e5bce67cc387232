import {
  type ClientMap,
  type CountryLookup,
  Geography,
} from '../../../protocol/cluster/charter/geography.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type RoutingData, RoutingTable } from '../../../protocol/routing/table.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { systemClock } from '../../platform/clock.ts';
import { bundledGeoip, openGeoip } from '../../platform/geoip.ts';
import { ThreadRecords, type ThreadReport } from '../../platform/thread-report.ts';
import { exposeThread } from '../../platform/threads.ts';
import { type AskHolders, HolderCache } from '../answers/holders.ts';
import type { ZoneConfig } from '../zones/zone.ts';
import { createDnsServer, type DnsListener, type DnsServer, type DnsServerOptions } from './server.ts';
import type { KeptPair } from './udp.ts';

/** The part of the charter that a thread needs. It contains no secrets. */
export interface ThreadCharter extends ClientMap {
  readonly sites: readonly { readonly id: SiteId; readonly hosts: readonly string[] }[];
}

export interface DnsThreadOptions {
  readonly server: DnsServerOptions;
  /** Country database, as in `geo.database`. */
  readonly geoDatabase: string | undefined;
  /** 32 random bits. */
  readonly seed: number;
}

/** A DNS server in a worker thread, with its own sockets. The main thread sends it updates and polls its metrics. */
export class DnsThread {
  #server: DnsServer | undefined;
  readonly #listeners = new Set<DnsListener>();
  #table = RoutingTable.empty();
  #held: HolderCache | undefined;
  #countryOf: CountryLookup | undefined;
  #geography: Geography | undefined;
  #sites: Sites<ThreadCharter['sites'][number]> | undefined;
  readonly #records = new ThreadRecords();

  async start({ server, geoDatabase, seed }: DnsThreadOptions, holders: AskHolders): Promise<void> {
    this.#held = new HolderCache(holders, () => systemClock.monotonic());
    if (geoDatabase) await this.openDatabase(geoDatabase);
    this.#server = createDnsServer(
      { ...server, reusePort: true },
      {
        table: () => this.#table,
        regionOf: (address, prefixLength) => this.#geography!.locate(address, prefixLength),
        siteOfName: (name, listed) => this.#sites?.ofHost(name, listed)?.id,
        clock: systemClock,
        log: this.#records.log,
        metrics: this.#records.metrics,
        random: seededRandom(seed),
      },
    );
  }

  /** Listens and returns the port. Expected errors are returned as data, because Comlink drops error codes. */
  async listen(host: string, port: number, kept?: KeptPair): Promise<number | { readonly message: string }> {
    try {
      const listener = await this.#running().listen(host, port, kept);
      this.#listeners.add(listener);
      return listener.address.port;
    } catch (error) {
      if (error instanceof PresageError) return { message: error.message };
      throw error;
    }
  }

  async stopListening(host: string, port: number): Promise<void> {
    for (const listener of this.#listeners) {
      if (listener.address.host !== host || listener.address.port !== port) continue;
      this.#listeners.delete(listener);
      await listener.close();
    }
  }

  async openDatabase(path: string): Promise<void> {
    this.#countryOf = await openGeoip(path);
    if (this.#geography) this.#geography.database = this.#countryOf;
  }

  swap(data: RoutingData): void {
    this.#geography?.place(data.pops);
    this.#table = RoutingTable.fromData(data, (key16) => this.#held?.get(key16));
  }

  setCharter(charter: ThreadCharter): void {
    this.#geography?.replace(charter);
    this.#geography ??= new Geography(charter, this.#countryOf, bundledGeoip());
    this.#sites = new Sites(charter);
  }

  setText(name: string, value: string, expiresAtMs: number): Promise<void> {
    return this.#running().setText(name, value, expiresAtMs);
  }

  setZones(zones: readonly ZoneConfig[]): void {
    this.#running().setZones(zones);
  }

  report(): ThreadReport {
    return this.#records.take();
  }

  async close(): Promise<void> {
    await this.#server?.close();
  }

  #running(): DnsServer {
    if (!this.#server) throw new PresageError('ACTOR_STOPPED', 'the DNS thread has not started');
    return this.#server;
  }
}

exposeThread(() => new DnsThread());

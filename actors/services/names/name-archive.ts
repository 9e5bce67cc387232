import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { Key16, PopId, ResourceKey } from '../../../protocol/core/ids.ts';
import type { Table, TableWrite } from '../../../protocol/core/ports/database.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { RequestedSeries } from '../../../protocol/demand/history.ts';
import type { IssuedPurge } from '../../../protocol/purge/invalidation/purge.ts';
import type { OwnAudience } from '../../../protocol/sites/audience.ts';
import type { Name, Names } from '../../../protocol/sites/resources.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { NameCalls } from './name-calls.ts';
import { findName, learnName } from './name-finder.ts';

// A forecast has only the key16 of a file, and nothing can be fetched without its URL. `Names` forgets that at a restart, or
// after a crawler. So each PoP that a site allows keeps the URL on disk for as long as it keeps the file's demand.
//
// - Only a file with a time series is kept. It got that from summaries, which list no response that is personal or has a token.
// - A hard purge of the URL deletes it, until a client requests it again. It also goes with its site.

/** Number of purged URLs whose time is remembered. A summary with their earlier requests comes within an epoch. */
const PURGED_MAX = 65_536;

export interface NameArchiveDeps extends Pick<World, 'demand' | 'log' | 'metrics'> {
  readonly table: Table<ResourceKey>;
  readonly names: Names;
  readonly sites: Sites;
  readonly audience: OwnAudience;
  readonly streams: Streams;
  readonly peers: Peers;
  /** Connected PoPs that store the resource. */
  holders(key16: Key16): readonly PopId[];
}

/** Finds the names of resources in memory, on disk or at peers. None of its methods rejects. */
export class NameArchive {
  readonly #deps: NameArchiveDeps;
  readonly #calls: NameCalls;
  readonly #kept = new Set<Key16>();
  /** Demand ms. */
  readonly #purgedAt = new BoundedMap<Key16, number>(PURGED_MAX);
  #writing: Promise<unknown> = Promise.resolve();

  constructor(deps: NameArchiveDeps) {
    this.#deps = deps;
    this.#calls = new NameCalls(deps.streams);
  }

  /** Reads all names into memory, and deletes those that the charter no longer allows. */
  async review(): Promise<void> {
    await this.#inTurn(async () => {
      const gone: TableWrite<ResourceKey>[] = [];
      this.#kept.clear();
      for await (const [key, name] of this.#deps.table.entries())
        if (this.#learn(key as Key16, name)) this.#kept.add(key as Key16);
        else gone.push({ type: 'del', key });
      return gone;
    });
  }

  /** Returns the name that this PoP has. */
  async recall(key16: Key16): Promise<Name | undefined> {
    const { names, table } = this.#deps;
    const known = names.get(key16);
    if (known) return known;
    const key = await table.get(key16).catch(() => undefined);
    return key && this.#learn(key16, key);
  }

  /** Like `recall`, but also asks other PoPs: first those that store the resource, and those that have `served` it. */
  async find(key16: Key16, served: readonly PopId[] = []): Promise<Name | undefined> {
    const { streams, peers, holders, names } = this.#deps;
    const deps = {
      streams,
      peers,
      holders: () => [...holders(key16), ...peers.connected().filter((pop) => served.includes(pop))],
      nameOf: () => names.get(key16),
      learn: (_: Key16, key: ResourceKey) => this.#learn(key16, key),
    };
    return (await this.recall(key16)) ?? findName(key16, deps, this.#calls);
  }

  /** Keeps the names of the series that have had requests. */
  async keep(series: readonly RequestedSeries[]): Promise<void> {
    const { sites, audience } = this.#deps;
    const isWanted = ({ key16, site: id, since }: RequestedSeries): boolean => {
      const site = sites.ofId(id);
      const isPurged = since <= (this.#purgedAt.get(key16) ?? Number.NEGATIVE_INFINITY);
      return !this.#kept.has(key16) && !isPurged && site !== undefined && audience.allowsSelf(site);
    };
    const wanted = series.filter(isWanted);
    if (wanted.length === 0) return;
    const found = await Promise.all(wanted.map(({ key16, pops }) => this.find(key16, pops)));
    await this.#inTurn(async () =>
      wanted.flatMap((one, at): TableWrite<ResourceKey>[] => {
        const name = found[at];
        if (!name || !isWanted(one)) return [];
        this.#kept.add(one.key16);
        return [{ type: 'put', key: one.key16, value: name.key }];
      }),
    );
  }

  async forget(keys: readonly Key16[]): Promise<void> {
    if (keys.length === 0) return;
    await this.#inTurn(async () =>
      keys.filter((key16) => this.#kept.delete(key16)).map((key) => ({ type: 'del', key })),
    );
  }

  purged(purges: readonly IssuedPurge[]): Promise<void> {
    const keys = purges.flatMap(({ body: { target, soft } }) =>
      target.kind === 'url' && !soft ? [target.scope as Key16] : [],
    );
    for (const key16 of keys) this.#purgedAt.set(key16, this.#deps.demand.now());
    return this.forget(keys);
  }

  #learn(key16: Key16, key: ResourceKey): Name | undefined {
    return learnName(this.#deps, this.#deps.audience, key16, key);
  }

  #inTurn(changes: () => Promise<readonly TableWrite<ResourceKey>[]>): Promise<unknown> {
    const { table, log, metrics } = this.#deps;
    this.#writing = this.#writing.then(async () => {
      let writes: readonly TableWrite<ResourceKey>[] = [];
      try {
        writes = await changes();
        if (writes.length > 0) await table.batch(writes);
      } catch (error) {
        // Undo it in memory, so that the next request or purge repeats the write.
        for (const { type, key } of writes) this.#kept[type === 'put' ? 'delete' : 'add'](key as Key16);
        metrics.count('errors_total', { code: codeOf(error) });
        log.warn('names of files were not saved', { code: codeOf(error) });
      }
    });
    return this.#writing;
  }
}

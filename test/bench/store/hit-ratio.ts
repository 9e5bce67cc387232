import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import type { Trace } from '../../../node/cli/simulation/trace.ts';
import { loadIdentity } from '../../../node/cluster/identity.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { openDatabase, openStore, openStoreFiles, type Store } from '../../../node/storage/storage.ts';
import { type Key16, key16Of, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { DemandClock } from '../../../protocol/core/ports/clock.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { bodyOf } from '../../e2e/origin.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { readLog } from '../traces.ts';

const BUDGETS_MIB = [5, 10, 20];
const SITE = 'default' as SiteId;
const SECRET = new Uint8Array(32);

/** The ideal cache: it has no overhead, and always evicts the response with the least worth of all. */
class ExactCache {
  readonly sizes = new Map<Key16, number>();
  readonly #budget: number;
  #bytes = 0;

  constructor(budget: number) {
    this.#budget = budget;
  }

  store(key16: Key16, size: number, utilityOf: (key16: Key16) => number): void {
    this.sizes.set(key16, size);
    this.#bytes += size;
    if (this.#bytes <= this.#budget) return;
    const ranked = [...this.sizes].map(([key, bytes]) => ({ key, bytes, utility: utilityOf(key) }));
    for (const { key, bytes } of ranked.sort((a, b) => a.utility - b.utility)) {
      if (this.#bytes <= this.#budget) return;
      this.sizes.delete(key);
      this.#bytes -= bytes;
    }
  }
}

/** Opens the daemon's store without a memory tier, which would add to the budget. */
async function openPop(dataDir: string, budget: number, demand: DemandClock) {
  const base = loadConfig({ flags: { 'data-dir': dataDir, origin: 'http://127.0.0.1:9' } });
  const config = { ...base, storage: { ...base.storage, budget, memory: 0 } };
  const world = { log: silentLog, metrics: new CountingMetrics(), random: seededRandom(1) };
  const database = await openDatabase(config, world);
  const identity = await loadIdentity(config, Date.now());
  const store = await openStore(config, identity, new Sites(identity.charter), true, database, {
    ...world,
    demand,
    clock: systemClock,
    yieldTurn: () => setImmediate(),
    ...(await openStoreFiles(config, identity, { ...world, clock: systemClock })),
  });
  await store.replicas.loaded;
  return { store, region: identity.region };
}

async function storeResponse({ replicas, blobs }: Store, key: ResourceKey, size: number): Promise<void> {
  const bytes = bodyOf(key, 1, size);
  const body = size <= MAX_BODY_BYTES ? bytes : undefined;
  const content = body ? chunkHashOf(body) : await blobs.put(bytes);
  await replicas.store(replicas.begin(key, key16Of(key, SECRET), SITE), {
    variant: '',
    status: 200,
    headers: [],
    tags: [],
    content,
    size,
    body,
    requestedAt: 0,
    receivedAt: 0,
    source: 'client',
  });
}

/** Replays the requests of one PoP, and counts the hits of the store and of the ideal cache. */
async function replay(trace: Trace, pop: number, budget: number, dataDir: string) {
  let now = 0;
  const { store, region } = await openPop(dataDir, budget, { speed: 1, now: () => now, at: () => now });
  const { utility } = store.replicas.catalogue;
  const exact = new ExactCache(budget);
  const hits = { ours: 0, exact: 0 };
  for (const [index, resource] of trace.resource.entries()) {
    if (trace.pop[index] !== pop) continue;
    now = 1_000 * trace.at[index]!;
    const key = `site/${resource}` as ResourceKey;
    const [key16, size] = [key16Of(key, SECRET), trace.sizes[resource]!];
    utility.request([
      { key16, site: SITE, region, size, bytes: size, clientPrefix: 0, at: now, shareable: false },
    ]);
    if (store.replicas.catalogue.has(key16)) hits.ours += 1;
    // As in the daemon, a response that cannot be stored is a miss the next time.
    else await storeResponse(store, key, size).catch(() => undefined);
    if (exact.sizes.has(key16)) hits.exact += 1;
    else exact.store(key16, size, (stored) => utility.eviction.of({ key16: stored }, now));
  }
  for (const part of [store.replicas, store.blobs, store.database]) await part.close();
  return hits;
}

/** Hit ratios of the store and of the exact order by worth, in percent, for the NASA log on five PoPs. */
export async function hitRatios(directory: string) {
  const trace = await readLog('nasa-http-1995-08-01.tsv');
  const percent = (hits: number) => Number(((100 * hits) / trace.requests).toFixed(1));
  const rows = [];
  for (const mib of BUDGETS_MIB) {
    const total = { ours: 0, exact: 0 };
    for (let pop = 0; pop < trace.pops; pop += 1) {
      const hits = await replay(trace, pop, mib << 20, join(directory, `${mib}-${pop}`));
      total.ours += hits.ours;
      total.exact += hits.exact;
    }
    rows.push({ mib, ours: percent(total.ours), exact: percent(total.exact) });
  }
  return rows;
}

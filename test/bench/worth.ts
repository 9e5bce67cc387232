import { resolve } from 'node:path';
import { nullLoad } from '../../node/demo/load/null.ts';
import { readLogFile } from '../../node/ingest/log-reader.ts';
import { ringLayout } from '../../node/simulation/layout.ts';
import { REACTIVE_POLICIES } from '../../node/simulation/policies.ts';
import { PresagePolicy } from '../../node/simulation/presage.ts';
import { type Policy, Replay } from '../../node/simulation/replay.ts';
import { type LabelOf, type Trace, TraceBuilder, topLevelDomain } from '../../node/simulation/trace.ts';
import { hash32 } from '../../protocol/math/rendezvous.ts';

const LOGS = [
  'nasa-http-1995-08-01.tsv',
  'wikipedia-top-pages-2012-02.tsv.gz',
  'cran-downloads-2014-05.tsv.gz',
];
/** Storage of each PoP as a share of the unique bytes of the log. */
const SHARES = [0.02, 0.1, 1];
const POPS = 5;

/** Time after which each resource of a renamed log gets another URL, ms. */
const RENAMED_MS = 12 * 3_600_000;

/** Renames each URL every 12 hours, at staggered times, so that old request counts become useless. */
const renamed = (url: string, at: number): string =>
  `${url} ${Math.floor(at / RENAMED_MS + hash32(url) / 2 ** 32)}`;

export async function readLog(
  file: string,
  nameOf: (url: string, at: number) => string = (url) => url,
  [labelOf, placed]: readonly [LabelOf, ReadonlyMap<string, number>?] = [topLevelDomain],
): Promise<Trace> {
  const folder = process.env.PRESAGE_DATA ?? resolve(import.meta.dirname, '../../../shared/data');
  const builder = new TraceBuilder();
  for await (const batch of readLogFile(resolve(folder, file), { host: 'site' })) {
    for (const { at, client, method, host, url, status, bytes } of batch)
      if (method === 'GET' && status === 200 && bytes > 0)
        builder.add({ at, client, key: nameOf(host + url, at), bytes });
  }
  return builder.finish(POPS, labelOf, placed);
}

/** Random independent requests, as `presage demo --load null` sends them. */
function randomRequests(): Trace {
  const load = nullLoad({ seed: 1, start: 0, durationMs: 86_400_000, regions: POPS });
  const builder = new TraceBuilder();
  for (const { at, region, client, path } of load.requests)
    builder.add({ at, client: `${client}.r${region}`, key: path, bytes: load.files.get(path)?.size ?? 0 });
  return builder.finish(POPS, topLevelDomain);
}

/** Traces by name, one after the other, so that only one is in memory. */
async function* traces(): AsyncGenerator<[log: string, trace: Trace]> {
  for (const log of LOGS) yield [log, await readLog(log)];
  for (const log of LOGS) yield [`${log}, URLs renamed every 12 h`, await readLog(log, renamed)];
  yield ['random independent requests', randomRequests()];
}

/**
 * Mean latency under Presage's policy, compared with caches that evict the least recently used and fetch from each
 * other. `ours` and `peer` are the means of the three logs with storage for 10 % of the unique bytes, ms.
 */
export async function run(_options: { json: boolean }) {
  const rows = [];
  const cooperative = REACTIVE_POLICIES.find(({ name }) => name === 'cooperative');
  if (!cooperative) throw new Error('no policy is called cooperative');
  for await (const [log, trace] of traces()) {
    const unique = trace.sizes.reduce((sum, size) => sum + size, 0);
    for (const share of SHARES) {
      const options = { ...ringLayout(POPS), storage: unique * share, bandwidth: 50 << 20 };
      const play = (policy: Policy) => new Replay(trace, options, policy).run();
      const [ours, peer] = [play(new PresagePolicy()), play(cooperative)];
      rows.push({
        log,
        storage: share,
        ours: ours.latencyMs.mean,
        peer: peer.latencyMs.mean,
        latency: ours.latencyMs.mean / peer.latencyMs.mean,
        originBytes: ours.originBytes / peer.originBytes,
        unused: ours.wastedBytes / Math.max(1, ours.prefetchedBytes),
        copied: ours.prefetchedBytes / trace.bytes,
      });
    }
  }
  const tenth = rows.filter(({ log, storage }) => LOGS.includes(log) && storage === 0.1);
  const mean = (values: readonly number[]) => values.reduce((sum, value) => sum + value, 0) / values.length;
  return {
    name: 'worth',
    unit: 'ms mean latency, storage for 10 % of the bytes, three logs',
    ours: mean(tenth.map(({ ours }) => ours)),
    peer: mean(tenth.map(({ peer }) => peer)),
    ratio: mean(tenth.map(({ latency }) => latency)),
    runs: tenth.map(({ latency }) => latency),
    rows,
  };
}

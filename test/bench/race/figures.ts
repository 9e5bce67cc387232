import type { Fetch } from './origin.ts';
import type { Lane, Plan, Sample } from './plan.ts';
import { THINK_MS } from './worlds.ts';

/** nginx polls its cache lock every 500 ms, and reports a request that waited for it as a hit. */
const LOCK_POLL_MS = 450;

export type Route = 'hit' | 'collapsed' | 'peer' | 'origin through a peer' | 'origin' | 'error';

/** The counted requests of one contender in one run. Times are to the last byte, ms. */
export interface Figures {
  readonly requests: number;
  /** Failed requests, including those of the warm-up. */
  readonly errors: number;
  readonly mean: number;
  /** The mean in the first minute of the load, while processes are new and caches empty. */
  readonly firstMinute: number;
  readonly p99: number;
  readonly meanByPop: readonly number[];
  readonly routes: Partial<Record<Route, { readonly share: number; readonly mean: number }>>;
  /** Times of single requests at each PoP, by label. */
  readonly singles: Readonly<Record<string, readonly number[]>>;
  readonly originRequests: number;
  readonly originConnections: number;
  /** Whole IP packets, so a download that is given up counts as far as it came. */
  readonly originBytes: number;
  /** Whole IP packets between PoPs, or between PoPs and the shield. */
  readonly peerBytes: number;
  /** The size of all files that were requested. */
  readonly fileBytes: number;
  /** Segments that took longer to fetch than to play. */
  readonly late: number;
  readonly cpuSeconds: number;
}

const meanOf = (samples: readonly Sample[]): number =>
  samples.reduce((sum, { ms }) => sum + ms, 0) / Math.max(1, samples.length);

/** Returns the request for the same file that the origin answered while the client waited. */
function fetchOf({ path, at, ms }: Sample, fetches: readonly Fetch[]): Fetch | undefined {
  return fetches.find((fetch) => fetch.path === path && fetch.at > at && fetch.at < at + ms - THINK_MS / 2);
}

function routeOf(sample: Sample, fetches: readonly Fetch[]): Route {
  const { status, ms, pop, error } = sample;
  if (error !== undefined) return 'error';
  const isNginxHit = status.endsWith('HIT');
  if (status.includes('collapsed') || (isNginxHit && ms > LOCK_POLL_MS)) return 'collapsed';
  if (isNginxHit || status.includes('; hit')) return 'hit';
  const fetch = fetchOf(sample, fetches);
  if (fetch && fetch.site !== pop) return 'origin through a peer';
  return status.startsWith('HIT') || status.includes('detail=peer') ? 'peer' : 'origin';
}

export function figuresOf(
  { samples: all, fetches, traffic, cpuSeconds }: Lane,
  { world, warmUpMs, load: { files } }: Plan,
): Figures {
  const samples = all.filter(({ at }) => at >= warmUpMs);
  const counted = fetches.filter(({ at }) => at >= warmUpMs);
  const times = Float64Array.from(samples, ({ ms }) => ms).sort();
  const byPop = (some: readonly Sample[]) =>
    world.pops.map((_, pop) => meanOf(some.filter((sample) => sample.pop === pop)));
  const routes = [...Map.groupBy(samples, (sample) => routeOf(sample, fetches))].map(([route, some]) => [
    route,
    { share: some.length / samples.length, mean: meanOf(some) },
  ]);
  const singles = [...Map.groupBy(samples, ({ label }) => label)].flatMap(([label, some]) =>
    label === undefined ? [] : [[label, byPop(some)]],
  );
  return {
    requests: samples.length,
    errors: all.filter(({ error }) => error !== undefined).length,
    mean: meanOf(samples),
    firstMinute: meanOf(all.filter(({ at }) => at < 60_000)),
    p99: times[Math.floor(0.99 * (times.length - 1))] ?? 0,
    meanByPop: byPop(samples),
    routes: Object.fromEntries(routes),
    singles: Object.fromEntries(singles),
    originRequests: counted.length,
    originConnections: traffic.origin.connections,
    // The packets of the shield do not pass the delay line. It reads every body to its end.
    originBytes: traffic.origin.bytes || counted.reduce((sum, { bytes }) => sum + bytes, 0),
    peerBytes: traffic.shield.bytes + traffic.p2p.bytes + traffic.transfer.bytes,
    fileBytes: [...new Set(samples.map(({ path }) => path))].reduce(
      (sum, path) => sum + files.get(path)!.size,
      0,
    ),
    late: samples.filter(({ path, ms }) => ms > (files.get(path)?.playsMs ?? ms)).length,
    cpuSeconds,
  };
}

/** Lists every request as tab-separated values. */
export function requestLog({ samples, fetches }: Lane, { world, load }: Plan): string {
  const rows = samples.map((sample) => {
    const { at, pop, path, ms, status, error } = sample;
    const fetch = fetchOf(sample, fetches);
    const fetchedBy = fetch && (world.pops[fetch.site] ?? 'shield');
    const size = load.files.get(path)?.size;
    const route = routeOf(sample, fetches);
    return [Math.round(at), world.pops[pop], path, size, ms.toFixed(1), route, fetchedBy, error ?? status];
  });
  const titles = ['at', 'pop', 'path', 'bytes', 'ms', 'route', 'fetchedBy', 'status'];
  return [titles, ...rows].map((row) => `${row.join('\t')}\n`).join('');
}

import { setTimeout as sleep } from 'node:timers/promises';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { say } from '../processes.ts';
import { median, quantile, rounded } from '../statistics.ts';
import { type Origin, pathOf, pathsOfTag, send, tagOf } from './site.ts';

/** Shares of the requests that are for new files, and for some large ones. */
const [NEW_SHARE, LARGE_SHARE, LARGE_FILES] = [0.03, 0.02, 200];

export interface Caches {
  readonly urls: readonly string[];
  readonly origin: Origin;
  /** Resolves when all caches have purged the URL, or the surrogate key. */
  purge(target: { readonly path: string } | { readonly tag: string }): Promise<void>;
}

export interface Phase {
  readonly seed: number;
  readonly seconds: number;
  /** Number of small files in the site. */
  readonly files: number;
  /** Per second: the requests at each cache, and the purges. */
  readonly requests: number;
  readonly purges: number;
}

/** Starts `work` at a fixed rate, however long it takes. It gets the time at which it was due. */
async function repeat(
  perSecond: number,
  seconds: number,
  work: (dueAt: number, turn: number) => Promise<void>,
) {
  const startedAt = performance.now();
  const running: Promise<void>[] = [];
  for (let turn = 0; turn < perSecond * seconds; turn += 1) {
    const dueAt = startedAt + (1_000 * turn) / perSecond;
    while (performance.now() < dueAt) await sleep(Math.max(1, dueAt - performance.now()));
    running.push(work(dueAt, turn));
  }
  await Promise.all(running);
}

/** Requests files by Zipf's law, and purges files that were just served, by URL and by surrogate key in turn. */
export async function play(
  { urls, origin, purge }: Caches,
  { seed, seconds, files, requests, purges }: Phase,
) {
  const [all, hits]: [number[], number[]] = [[], []];
  const counts = { old: 0, failed: 0 };
  const purged = new Map<string, number>();
  const before = origin.requests;
  let lastFile = files - 1;
  const failed = (error: unknown) => void (counts.failed++ === 0 && say(String(error)));
  const get = async (url: string, path: string) => {
    const least = purged.get(path) ?? 1;
    const { version, isHit } = await send(url, path);
    if (version < least) counts.old += 1;
    return isHit;
  };
  const clients = urls.map((url, cache) => {
    const random = seededRandom(2 * seed + cache);
    return repeat(requests, seconds, async (dueAt, turn) => {
      const [kind, rank] = [random.float(), random.float()];
      const file = Math.floor(files ** rank);
      let path = pathOf(file);
      if (kind < NEW_SHARE) path = `/new/${seed}-${cache}-${turn}`;
      else if (kind < NEW_SHARE + LARGE_SHARE) path = `/large/${Math.floor(LARGE_FILES ** rank)}`;
      if (await get(url, path).catch(failed)) hits.push(performance.now() - dueAt);
      all.push(performance.now() - dueAt);
      // Purging the few hottest files every second would measure only the origin, and so would purging those that are
      // being fetched: Presage fetches them again, while nginx stores the old version.
      if (cache === 0 && rank > 1 / 2 && path === pathOf(file)) lastFile = file;
    });
  });
  const purging = repeat(purges, seconds, async (_, turn) => {
    const path = pathOf(lastFile);
    const paths = turn % 2 === 0 ? [path] : pathsOfTag(tagOf(path));
    paths.forEach(origin.change);
    const versions = paths.map((one) => [one, origin.versionOf(one)] as const);
    await purge(turn % 2 === 0 ? { path } : { tag: tagOf(path) }).catch(failed);
    for (const [one, version] of versions) purged.set(one, version);
    await get(urls[0]!, path).catch(failed);
  });
  await Promise.all([...clients, purging]);
  const share = (count: number) => rounded(count / all.length, 3);
  return {
    hitRatio: share(hits.length),
    toOrigin: share(origin.requests - before - purges * seconds),
    p99Ms: rounded(quantile(all, 0.99)),
    hitP50Ms: rounded(median(hits)),
    hitP99Ms: rounded(quantile(hits, 0.99)),
    ...counts,
  };
}

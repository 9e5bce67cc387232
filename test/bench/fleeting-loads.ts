import { type LoggedRequest, type Trace, TraceBuilder } from '../../node/cli/simulation/trace.ts';
import { type Random, seededRandom } from '../../protocol/core/ports/random.ts';
import { arrivals, below, sizeOf, zipfRank } from './race/loads/load.ts';

/** Generates traffic in which files die young or are read once. `scale` multiplies its length. */
export type FleetingLoad = (seed: number, scale?: number) => LoggedRequest[];

const START = Date.UTC(2026, 0, 5);
const SEGMENT_MS = 4_000;
const SEGMENT_BYTES = [400_000, 1_200_000, 2_500_000];
const PAGES = 6_000;

const request = (ms: number, client: string, path: string, bytes: number = sizeOf(path)): LoggedRequest => ({
  at: START + ms,
  client,
  key: `site${path}`,
  bytes,
});

const filesOf = (page: number): string[] => [`/pages/${page}`, `/images/${page}.jpg`];

/** People who each open one page with its image, a style sheet and a script. */
function readers(random: Random, rate: number, seconds: number): LoggedRequest[] {
  return arrivals(random, rate, seconds).flatMap((ms, reader) =>
    [...filesOf(zipfRank(random, PAGES, 0.95)), '/site.css', '/site.js'].map((path, place) =>
      request(ms + 300 * place, `reader-${reader}`, path),
    ),
  );
}

/** Half an hour of eight channels in three qualities. Viewers are up to three segments behind, and stay for minutes. */
const live: FleetingLoad = (seed, scale = 1) => {
  const random = seededRandom(seed);
  const seconds = 1_800 * scale;
  return arrivals(random, 0.1, seconds).flatMap((joinMs, viewer) => {
    const [channel, quality, lag] = [zipfRank(random, 9, 0.9), below(random, 3), below(random, 4)];
    const stayMs = Math.min(600_000 * random.float(), 1_000 * seconds - joinMs);
    return Array.from({ length: stayMs / SEGMENT_MS }, (_, step) => joinMs + step * SEGMENT_MS).flatMap(
      (ms) => {
        const [client, folder] = [`viewer-${viewer}`, `/live/${channel}/${quality}`];
        return [
          request(ms, client, `${folder}/index.m3u8`, 600),
          request(
            ms + 100,
            client,
            `${folder}/${Math.floor(ms / SEGMENT_MS) - lag}.ts`,
            SEGMENT_BYTES[quality],
          ),
        ];
      },
    );
  });
};

/** A day in which twelve crawlers send three quarters of the requests, for random pages of a large archive. */
const crawlers: FleetingLoad = (seed, scale = 1) => {
  const random = seededRandom(seed);
  const seconds = 86_400 * scale;
  const crawled = arrivals(random, 0.18, seconds).map((ms) =>
    request(ms, `crawler-${below(random, 12)}`, `/pages/${below(random, 4 * PAGES)}`),
  );
  return [...readers(random, 0.015, seconds), ...crawled];
};

/** One client downloads a whole site, ten files a second. */
const sweep: FleetingLoad = (seed, scale = 1) =>
  Array.from({ length: PAGES * scale }, (_, page) => filesOf(page))
    .flat()
    .map((path, place) => request(100 * place, `sweeper-${seed}`, path));

/** The same in the middle of six hours with readers, whose copies have earned trust. */
const sweepAmongReaders: FleetingLoad = (seed, scale = 1) => {
  const seconds = 21_600 * scale;
  const swept = sweep(seed, scale).map((one) => ({ ...one, at: one.at + 500 * seconds }));
  return [...readers(seededRandom(seed), 0.15, seconds), ...swept];
};

/** Three days of a newspaper. Each image is on the front page for some hours, and a reader loads several, or one of the archive. */
const newspaper: FleetingLoad = (seed, scale = 1) => {
  const random = seededRandom(seed);
  const seconds = 3 * 86_400 * scale;
  const images = arrivals(random, 1 / 600, seconds).map((from, image) => ({
    path: `/news/${image}.jpg`,
    from,
    until: from + 8 * 3_600_000 * random.float(),
    appeal: 0.4 * random.float() ** 2,
  }));
  return arrivals(random, 0.02, seconds).flatMap((ms, reader) => {
    const paths = images
      .filter(({ from, until, appeal }) => from <= ms && ms < until && random.float() < appeal)
      .map(({ path }) => path);
    if (random.float() < 0.5) paths.push(`/archive/${zipfRank(random, 600, 0.9)}.jpg`);
    return paths.map((path) => request(ms, `reader-${reader}`, path, sizeOf(path, 55_000, 0.9)));
  });
};

export const FLEETING_LOADS = {
  live,
  crawlers,
  sweep,
  'sweep-among-readers': sweepAmongReaders,
  newspaper,
} as const;

/** Spreads the clients evenly over the PoPs. */
export function spread(requests: readonly LoggedRequest[], pops: number): Trace {
  const builder = new TraceBuilder();
  for (const one of requests) builder.add(one);
  return builder.finish(pops, () => undefined);
}

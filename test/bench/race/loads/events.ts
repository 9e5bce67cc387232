import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { CONTENDERS } from '../network/ports.ts';
import { firstPops, POPS } from '../worlds.ts';
import type { Load, Recipe } from './load.ts';
import { warmUpOf } from './singles.ts';

const LARGE = { bytes: 16_000_000, everyMs: 7_500, clientsPerPop: 2 };
const CLIP = { everyMs: 4_800, regionMs: 4_000, viewersMs: [0, 400, 2_000], startBytes: 2_000_000 };
/** Lifetimes count in whole seconds, so the segments drift through all phases of a second. */
const SEGMENT = { bytes: 1_500_000, ms: 2_000, driftMs: 80 };
const VIEWERS_PER_POP = 4;

/** Returns the times of the counted part of a load, ms. The race reads the metrics of all PoPs when the warm-up ends. */
function timesOf({ warmUp, seconds }: Recipe, everyMs: number): number[] {
  const length = Math.ceil((1000 * (seconds - warmUp)) / everyMs);
  return Array.from({ length }, (_, number) => 1000 * warmUp + 500 + number * everyMs);
}

/** Two clients of each PoP request a new file within 100 ms. Each PoP in turn is the first. */
export function largeFiles(recipe: Recipe): Load {
  const { files, requests } = warmUpOf(recipe);
  const { pops = POPS } = recipe;
  for (const at of timesOf(recipe, LARGE.everyMs)) {
    const path = `/large/${recipe.seed}/${at}`;
    const first = files.set(path, { size: LARGE.bytes }).size + recipe.seed;
    for (let client = 0; client < LARGE.clientsPerPop * pops; client += 1)
      requests.push({ at: at + 10 * client, pop: (first + client) % pops, client, path });
  }
  return { files, requests, turnMs: LARGE.everyMs / CONTENDERS.length };
}

/** Each clip reaches one region after another, where three viewers open it as browsers do. */
export function clips(recipe: Recipe): Load {
  const { files, requests } = warmUpOf(recipe);
  const { pops = POPS } = recipe;
  const { everyMs, regionMs, viewersMs, startBytes } = CLIP;
  for (const [number, start] of timesOf(recipe, everyMs).entries()) {
    const path = `/clips/${recipe.seed}-${number}.mp4`;
    files.set(path, { size: LARGE.bytes, type: 'video/mp4' });
    for (const step of firstPops(pops))
      for (const [viewer, afterMs] of viewersMs.entries()) {
        const pop = (2 * number + step + recipe.seed) % pops;
        requests.push({
          at: start + step * regionMs + afterMs,
          pop,
          client: 10 + 3 * number + viewer,
          path,
          startBytes,
        });
      }
  }
  return { files, requests, turnMs: 330 };
}

/** A stream of 6 Mbit/s with four viewers at each PoP. For HLS they poll a playlist, and for DASH they go by the clock. */
export const liveEvent =
  (format: 'hls' | 'dash') =>
  (recipe: Recipe): Load => {
    const { files, requests } = warmUpOf(recipe);
    const { pops = POPS } = recipe;
    const random = seededRandom(recipe.seed);
    const [extension, type] = format === 'hls' ? ['ts', 'video/mp2t'] : ['m4s', 'video/iso.segment'];
    const segments = timesOf(recipe, SEGMENT.ms + SEGMENT.driftMs).map((at, number) => ({
      at,
      path: `/stream/${number}.${extension}`,
    }));
    for (const { path } of segments) files.set(path, { size: SEGMENT.bytes, type, playsMs: SEGMENT.ms });
    const playlist = { at: segments[0]!.at, path: '/stream/index.m3u8' };
    files.set(playlist.path, { size: 0, type: 'application/vnd.apple.mpegurl', lifetimeS: 1, segments });
    for (let client = 0; client < VIEWERS_PER_POP * pops; client += 1)
      for (const { at, path } of format === 'hls' ? [playlist] : segments)
        requests.push({
          at: at + (format === 'hls' ? 1000 : 500) * random.float(),
          pop: client % pops,
          client,
          path,
        });
    return { files, requests, turnMs: SEGMENT.ms / CONTENDERS.length };
  };

/** Returns a live playlist at a time since the start of the load, ms. */
export function playlistAt(segments: readonly { at: number; path: string }[], now: number): string {
  const published = segments.filter(({ at }) => at <= now);
  const listed = published.slice(-6).map(({ path }) => `#EXTINF:2.0,\n${path}\n`);
  return `#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXT-X-MEDIA-SEQUENCE:${published.length - listed.length}\n${listed.join('')}`;
}

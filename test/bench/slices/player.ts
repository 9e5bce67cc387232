import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'undici';
import type { Daemon } from '../../e2e/daemon.ts';
import { MIB } from '../../support/file-origin.ts';
import { download, HOST, pulledBytes, untilStored, type VideoCluster, withCluster } from './cluster.ts';

const SEGMENT_BYTES = 750_000;
const SEGMENTS = 64;
/** The viewer starts, seeks twice, and leaves early: first segment and number of segments. */
const SCENES = [
  [0, 4],
  [20, 3],
  [45, 2],
] as const;
const PLAYED_BYTES_PER_MS = 5_000;
const INDEX_BYTES = 200_000;
/** Time in which a PoP finishes its fetches after a client has left, ms. */
const SETTLE_MS = 500;

/** Plays a scene, and returns the bytes that were played. */
type Opening = (pop: Daemon) => Promise<number>;

/** Opens a file at an offset, reads `bytes` at the speed of a player if `isPaced`, and disconnects. */
async function watch(
  pop: Daemon,
  path: string,
  film: Buffer,
  start: number,
  bytes: number,
  isPaced = true,
): Promise<number> {
  // A pool replaces an aborted connection with an unused one. Its next request can cross the PoP's timeout and be reset.
  const client = new Client(String(pop.ready.http));
  const { body } = await client.request({
    method: 'GET',
    path,
    headers: { host: HOST, range: `bytes=${start}-` },
  });
  let at = start;
  for await (const piece of body) {
    if (!film.subarray(at, at + piece.length).equals(piece)) throw new Error(`wrong bytes at ${at}`);
    at += piece.length;
    if (at - start >= bytes) break;
    if (isPaced) await sleep(piece.length / PLAYED_BYTES_PER_MS);
  }
  await client.destroy();
  return bytes;
}

function progressive({ origin, newPath }: VideoCluster, isPaced = true, path = newPath()): Opening[] {
  const film = origin.put(path, randomBytes(SEGMENTS * SEGMENT_BYTES));
  return [
    (pop) => watch(pop, path, film, 0, 1_000),
    (pop) => watch(pop, path, film, film.length - INDEX_BYTES, INDEX_BYTES),
    ...SCENES.map(
      ([first, count]) =>
        (pop: Daemon) =>
          watch(pop, path, film, first * SEGMENT_BYTES, count * SEGMENT_BYTES, isPaced),
    ),
  ];
}

/** A stream whose segments are byte ranges of one file, or separate files. */
function stream({ origin, newPath }: VideoCluster, format: 'm3u8' | 'mpd', hasRanges: boolean): Opening[] {
  const path = newPath();
  const film = origin.put(path, randomBytes(SEGMENTS * SEGMENT_BYTES));
  const segments = Array.from({ length: SEGMENTS }, (_, index) => {
    const start = index * SEGMENT_BYTES;
    const body = film.subarray(start, start + SEGMENT_BYTES);
    if (hasRanges) return { url: path, start, body, range: `${start}-${start + SEGMENT_BYTES - 1}` };
    const url = `${path}-${index}.m4s`;
    return { url, start, body: origin.put(url, body), range: undefined };
  });
  const hls = segments.map(
    ({ url, start, range }) =>
      `#EXTINF:2,\n${range ? `#EXT-X-BYTERANGE:${SEGMENT_BYTES}@${start}\n` : ''}${url}\n`,
  );
  const dash = segments.map(
    ({ url, range }) => `<SegmentURL media="${url}"${range ? ` mediaRange="${range}"` : ''}/>`,
  );
  const text = {
    m3u8: `#EXTM3U\n#EXT-X-TARGETDURATION:2\n${hls.join('')}#EXT-X-ENDLIST\n`,
    mpd: `<MPD type="static"><Period><AdaptationSet><Representation id="v"><SegmentList duration="2">${dash.join('')}</SegmentList></Representation></AdaptationSet></Period></MPD>`,
  }[format];
  const manifest = origin.put(`${path}.${format}`, Buffer.from(text));
  return SCENES.map(([first, count]) => async (pop) => {
    await download(pop, `${path}.${format}`, manifest);
    for (const { url, body, range } of segments.slice(first, first + count)) {
      await download(pop, url, body, range);
      await sleep(SEGMENT_BYTES / PLAYED_BYTES_PER_MS);
    }
    return count * SEGMENT_BYTES;
  });
}

/** Plays on one PoP, then on all others. Returns the largest excess of an opening of the first viewer, MiB. */
async function excessOf(
  { origin, pops: [home, first, ...others] }: VideoCluster,
  openings: Opening[],
): Promise<number> {
  let excess = 0;
  for (const opening of openings) {
    const before = origin.sentBytes;
    const played = await opening(first);
    await sleep(SETTLE_MS);
    excess = Math.max(excess, origin.sentBytes - before - played);
  }
  for (const opening of openings) await Promise.all([home, ...others].map(opening));
  await sleep(SETTLE_MS);
  return excess / MIB;
}

/** Returns the bytes from other machines while an announced video starts on all PoPs. */
async function mirroredStart({ origin, pops, newPath }: VideoCluster): Promise<number> {
  const path = newPath();
  const film = origin.put(path, randomBytes(16 * MIB));
  await pops[0].rpc('announce', { url: HOST + path, at: Date.now() });
  await untilStored(pops, path, 16);
  const moved = async () =>
    (await Promise.all(pops.map(pulledBytes))).reduce((a, b) => a + b, origin.sentBytes);
  const before = await moved();
  await Promise.all(pops.map((pop) => watch(pop, path, film, 0, 2 * MIB)));
  return (await moved()) - before;
}

/** Scripted players on five PoPs. */
export const player = () =>
  withCluster(5, { site: 'rules = [{ path = ["/ruled/*"], lifetime = "1h" }]' }, async (cluster) => {
    cluster.origin.isStreaming = true;
    // A PoP opens a video with its head only after a similar one was shareable.
    await excessOf(cluster, progressive(cluster, false, '/ruled/first.mp4'));
    return {
      unit: 'MiB per opening beyond what was played',
      ours: await excessOf(cluster, progressive(cluster)),
      peer: 3,
      atFullSpeed: await excessOf(cluster, progressive(cluster, false)),
      withRule: await excessOf(cluster, progressive(cluster, true, '/ruled/video.mp4')),
      hlsRanges: await excessOf(cluster, stream(cluster, 'm3u8', true)),
      hlsFiles: await excessOf(cluster, stream(cluster, 'm3u8', false)),
      dashRanges: await excessOf(cluster, stream(cluster, 'mpd', true)),
      dashFiles: await excessOf(cluster, stream(cluster, 'mpd', false)),
      mirroredStartBytes: await mirroredStart(cluster),
      originMiB: cluster.origin.sentBytes / MIB,
      repeatedOriginBytes: cluster.origin.repeatedBytes,
    };
  });

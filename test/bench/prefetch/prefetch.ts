import { setTimeout as sleep } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch } from '../../e2e/daemon.ts';
import type { BenchResult } from '../bench.ts';
import { mean, median, sum } from '../statistics.ts';
import { buildSite, dashSegment, PAGES, pageOf, SEGMENT_MS, SEGMENTS, serveSite, startLive } from './site.ts';

const POPS = 5;
/** Round trip between a client and its PoP, ms. */
const CLIENT_MS = 30;
const LIVE_VIEWERS = 2;
const KINDS = [
  'entry',
  'page part',
  'CSS part',
  'HLS',
  'DASH',
  'live HLS',
  'live DASH',
  'live, tuning in',
] as const;
type Kind = (typeof KINDS)[number];

/** The first request for a path at a PoP. */
interface First {
  readonly kind: Kind;
  readonly path: string;
  readonly status: string;
  readonly ms: number;
}
/** Requests a path, and returns the body if it is text. */
type Get = (kind: Kind, path: string) => Promise<string>;

const temporary = () => scratch((remove) => process.on('exit', remove));
const urisOf = (playlist: string): string[] => playlist.match(/^[^#\n].*/gm) ?? [];

function clientOf(pop: Daemon, firsts: First[]): Get {
  const seen = new Set<string>();
  return async (kind, path) => {
    await sleep(CLIENT_MS);
    const isFirst = !seen.has(path);
    seen.add(path);
    const start = performance.now();
    const { status, headers, body } = await http({
      url: pop.ready.http + path,
      headers: { host: 'site.test', 'accept-encoding': 'br, gzip' },
    });
    if (status !== 200) throw new Error(`${path}: status ${status}`);
    if (isFirst)
      firsts.push({ kind, path, status: headers['cache-status'] ?? '', ms: performance.now() - start });
    return headers['content-encoding'] ? gunzipSync(body).toString() : '';
  };
}

/** Opens 16 pages, so that each page is opened at two PoPs. Every eighth visit loads no parts, like a crawler. */
async function browse(get: Get, pop: number): Promise<void> {
  for (let visit = 0; visit < (2 * PAGES) / POPS; visit += 1) {
    const { html, css, background, images } = pageOf(((pop * PAGES) / POPS + visit) % PAGES);
    await get('entry', html);
    if (visit % 8 !== 7) {
      const styled = get('page part', css).then(() => get('CSS part', background));
      await Promise.all([styled, ...images.map((image) => get('page part', image))]);
    }
    await sleep(2_000);
  }
}

/** Plays a film that no other PoP has, in both formats. Two viewers of five leave after half of it. */
async function watchFilm(get: Get, pop: number): Promise<void> {
  const [hls, dash] = [`/film-${pop}/hls/`, `/film-${pop}/dash/`];
  const [rendition] = urisOf(await get('entry', `${hls}master.m3u8`));
  const segments = urisOf(await get('HLS', hls + rendition)).slice(0, pop % 2 ? SEGMENTS / 2 : SEGMENTS);
  const playHls = async () => {
    for (const segment of segments) await Promise.all([get('HLS', hls + segment), sleep(SEGMENT_MS)]);
  };
  const manifest = get('entry', `${dash}index.mpd`);
  const playDash = async (stream: number) => {
    await manifest;
    await get('DASH', `${dash}init-stream${stream}.m4s`);
    for (const index of segments.keys())
      await Promise.all([get('DASH', dash + dashSegment(stream, index + 1)), sleep(SEGMENT_MS)]);
  };
  await Promise.all([playHls(), playDash(0), playDash(1)]);
}

/** Lists the segments of ffmpeg's live manifest, independently of the scanner that is measured. */
function liveDashSegments(manifest: string): string[] {
  const first = Number(/startNumber="(\d+)"/.exec(manifest)?.[1]);
  const runs = [...manifest.matchAll(/<S .*?(?:r="(\d+)" )?\/>/g)].map(
    ([, repeats = 0]) => 1 + Number(repeats),
  );
  return Array.from({ length: sum(runs) }, (_, index) => dashSegment(0, first + index));
}

/** Reloads the playlist once per segment, and requests new segments immediately. */
async function watchLive(get: Get, kind: 'live HLS' | 'live DASH', viewer: number): Promise<void> {
  await sleep((viewer * SEGMENT_MS) / LIVE_VIEWERS);
  const [name, segmentsOf] = kind === 'live HLS' ? ['index.m3u8', urisOf] : ['index.mpd', liveDashSegments];
  const played = new Set<string>();
  for (let reload = 0; reload < SEGMENTS; reload += 1) {
    const segments = segmentsOf(await get('entry', `/live/${name}`)).slice(-3);
    const pause = sleep(SEGMENT_MS);
    for (const segment of segments.filter((one) => !played.has(one))) {
      played.add(segment);
      await get(reload === 0 ? 'live, tuning in' : kind, `/live/${segment}`);
    }
    await pause;
  }
}

async function runClients(get: Get, pop: number): Promise<void> {
  await sleep((pop * SEGMENT_MS) / POPS);
  const live = Array.from({ length: LIVE_VIEWERS }, (_, viewer) =>
    Promise.all([watchLive(get, 'live HLS', viewer), watchLive(get, 'live DASH', viewer)]),
  );
  await Promise.all([browse(get, pop), watchFilm(get, pop), ...live]);
}

/** Prints a row, and returns the percentage of requests that found the response stored. */
function printRow(name: string, firsts: readonly First[]): number {
  const count = (pattern: RegExp) => firsts.filter(({ status }) => pattern.test(status)).length;
  const meanMs = Math.round(mean(firsts.map(({ ms }) => ms)));
  const medianMs = Math.round(median(firsts.map(({ ms }) => ms)));
  process.stderr.write(
    `  ${name}: ${firsts.length} first requests, ${count(/; hit/)} stored, ${count(/collapsed/)} arriving, wait ${medianMs} ms (median), ${meanMs} ms (mean)\n`,
  );
  return Math.round((100 * count(/; hit/)) / firsts.length);
}

async function measure(site: string, prefetch: boolean): Promise<number> {
  const { url, sent, server } = await serveSite(site);
  const cluster = await startCluster(temporary(), POPS, {
    exactSources: true,
    origin: url,
    epoch: '30s',
    site: `prefetch = ${prefetch}`,
  });
  const encoder = startLive(site);
  try {
    await Promise.all([cluster.meshed(), sleep(5 * SEGMENT_MS)]);
    const firsts: First[] = [];
    await Promise.all(cluster.pops.map((pop, index) => runClients(clientOf(pop, firsts), index)));
    // What PoPs fetch after the last viewer has left counts, too.
    await sleep(4 * SEGMENT_MS);
    process.stderr.write(`prefetch = ${prefetch}\n`);
    for (const kind of KINDS)
      printRow(
        kind,
        firsts.filter((first) => first.kind === kind),
      );
    const reports = await Promise.all(
      cluster.pops.map((pop) =>
        pop.rpc<{ copies: { kind: string; bytes: number; usedBytes: number }[] }>('accuracy'),
      ),
    );
    const copies = reports
      .flatMap((report) => report.copies)
      .filter(({ kind }) => /parts|segments/.test(kind));
    const unused = copies.map(({ bytes, usedBytes }) => ({ bytes: bytes - usedBytes }));
    const inVain = sent.filter(({ path }) => !firsts.some((first) => first.path === path));
    const mb = (rows: readonly { bytes: number }[]) =>
      `${(sum(rows.map(({ bytes }) => bytes)) / 1e6).toFixed(1)} MB`;
    process.stderr.write(`  origin: ${sent.length} requests, ${mb(sent)}, ${mb(inVain)} in vain\n`);
    process.stderr.write(`  prefetched: ${mb(copies)}, ${mb(unused)} unused\n`);
    return printRow('all', firsts);
  } finally {
    encoder.kill('SIGKILL');
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    server.close();
  }
}

/** Compares five PoPs with and without prefetching, on a site whose media ffmpeg makes. */
export async function run(): Promise<BenchResult> {
  const site = temporary();
  buildSite(site);
  const peer = await measure(site, false);
  const ours = await measure(site, true);
  return {
    name: 'prefetch',
    unit: '% of first requests stored',
    ours,
    peer,
    ratio: ours / peer,
    runs: [ours],
  };
}

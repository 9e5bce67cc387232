import { once } from 'node:events';
import { createServer, get, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { Replay } from '../../../node/cli/simulation/replay.ts';
import { withSlices } from '../../../node/cli/simulation/slices.ts';
import { type LoggedRequest, TraceBuilder, topLevelDomain } from '../../../node/cli/simulation/trace.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { SLICE_BYTES, START_BYTES } from '../../../protocol/core/slices.ts';
import { mean, sum } from '../../bench/statistics.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { scratch } from '../../e2e/daemon.ts';
import { bodyOf } from '../../e2e/origin.ts';
import { isAudit } from '../../support/audits.ts';
import { freePort } from '../../support/ports.ts';
import { elapse } from '../../support/real-time.ts';
import { measuredLayout } from './prediction.ts';

const POPS = 3;
const VIDEOS = 30;
const VIEWS = 80;
const VIDEO_BYTES = 4 * SLICE_BYTES;
const ORIGIN_MS = 300;
/** Time between two views, ms. */
const PAUSE_MS = 400;
/** Ratio of demand time to real time. An epoch then covers 30 s, as in `presage simulate`. */
const SPEED = 30;
const STORAGE = 500 * 2 ** 30;

interface View extends LoggedRequest {
  readonly isHit: boolean;
  readonly startMs: number;
}

/** Starts a slow origin that answers ranges, and counts the bytes of its bodies. */
async function startVideoOrigin() {
  const sent: number[] = [];
  const server = createServer(async ({ url = '', headers }, response) => {
    const [, first = 0, last] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? [];
    const [start, end] = [Number(first), Math.min(VIDEO_BYTES, Number(last ?? VIDEO_BYTES) + 1)];
    const due = elapse(ORIGIN_MS, 'slowness');
    const body = bodyOf(url, 1, end);
    await due;
    if (!isAudit({ headers })) sent.push(end - start);
    response.writeHead(headers.range ? 206 : 200, {
      'accept-ranges': 'bytes',
      'cache-control': 'public, max-age=86400',
      'content-length': end - start,
      'content-type': 'video/mp4',
      etag: `"${url}"`,
      ...(headers.range && { 'content-range': `bytes ${start}-${end - 1}/${VIDEO_BYTES}` }),
    });
    response.end(body.subarray(start));
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return { server, sent, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

/** Lets viewers open videos of unequal popularity. One in four watches to the end, and the others only the start. */
async function watch({ pops }: TestCluster): Promise<View[]> {
  const random = seededRandom(7);
  const began = performance.now();
  const views: View[] = [];
  for (let viewer = 0; viewer < VIEWS; viewer += 1) {
    const pause = elapse(PAUSE_MS, 'pace');
    const [pop, path] = [random.uint32() % POPS, `/${Math.floor(VIDEOS * random.float() ** 2)}.mp4`];
    const bytes = random.float() < 1 / 4 ? VIDEO_BYTES : START_BYTES;
    const headers = { host: 'videos.example', range: `bytes=0-${bytes - 1}` };
    const sentAt = performance.now();
    const request = get(`${pops[pop]?.ready.http}${path}`, {
      headers,
      localAddress: `127.1.${viewer}.1`,
      agent: false,
    });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    let [received, startMs] = [0, 0];
    for await (const piece of response) {
      received += (piece as Buffer).length;
      if (received >= START_BYTES) startMs ||= performance.now() - sentAt;
    }
    const isHit = /; hit/.test(String(response.headers['cache-status']));
    const range = { start: 0, size: VIDEO_BYTES };
    views.push({
      at: SPEED * (sentAt - began),
      client: `${viewer}.p${pop}`,
      key: path,
      bytes: received,
      range,
      isHit,
      startMs,
    });
    await pause;
  }
  return views;
}

/** What viewers and the origin of real PoPs see, and what `presage simulate` predicts for the log of the same views. */
export async function measureAndPredictVideos() {
  const cleanups: (() => void)[] = [];
  const origin = await startVideoOrigin();
  const cluster = await startCluster(
    scratch((cleanup) => cleanups.push(cleanup)),
    POPS,
    {
      waitsForPeers: true,
      origin: origin.url,
      flags: () => [
        ...['--clock-speed', `${SPEED}`, '--clock-offset', `${(1 - SPEED) * Date.now()}ms`],
        ...['--storage-budget', `${STORAGE}B`],
      ],
    },
  );
  try {
    await cluster.meshed();
    const views = await watch(cluster);
    const builder = new TraceBuilder();
    for (const view of views) builder.add(view);
    const placed = new Map(cluster.pops.map((_, pop) => [`p${pop}`, pop]));
    const trace = withSlices(builder.finish(POPS, topLevelDomain, placed));
    const layout = await measuredLayout(cluster);
    const options = { ...layout, storage: STORAGE, bandwidth: 50 << 20 };
    const measured = {
      hitRatio: mean(views.map(({ isHit }) => Number(isHit))),
      originBytes: sum(origin.sent),
      startMs: mean(views.map(({ startMs }) => startMs)),
    };
    return { measured, predicted: new Replay(trace, options, new PresagePolicy()).run() };
  } finally {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    origin.server.close().closeAllConnections();
    for (const cleanup of cleanups) cleanup();
  }
}

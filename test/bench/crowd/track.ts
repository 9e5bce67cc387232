import { once } from 'node:events';
import { Agent, get } from 'node:https';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { serveIsolated } from '../race/isolation.ts';
import { playlistAt } from '../race/loads/events.ts';
import { bodyOf, clientAddress } from '../race/loads/load.ts';
import { addressOf } from '../race/network/ports.ts';
import { mean } from '../statistics.ts';
import { HOST, type Lab, NEAR, openLab } from './lab.ts';

export interface CrowdTask {
  readonly overflow: boolean;
  readonly nearMbit: number;
  readonly farMbit: number;
}

export interface CrowdOutcome {
  readonly latePercent: number;
  readonly redirectedPercent: number;
  /** Mean time in which a reader gets a small file over a new connection, before the event and during it. */
  readonly usualMs: number;
  readonly readerMs: number;
}

const VIEWERS = 30;
const OVERLOAD = 1.5;
const SEGMENT_MS = 2_000;
/** A segment is late if it is not complete this long after it has appeared. */
const BEHIND_MS = 3 * SEGMENT_MS;
const SEGMENTS = Array.from({ length: 30 }, (_, at) => ({ at: at * SEGMENT_MS, path: `/stream/${at}.ts` }));
const PLAYLIST = '/stream/index.m3u8';
const READER = { path: '/logo.png', bytes: 10_000, everyMs: 530 };
const CALM_MS = 12_000;

/** A client that keeps its connections, and has looked up the site before the event. */
class Client {
  redirects = 0;
  readonly #lab: Lab;
  readonly #agent: Agent;
  readonly #addresses: Record<string, string> = { [HOST]: addressOf(NEAR) };

  constructor(lab: Lab, number: number) {
    this.#lab = lab;
    this.#agent = new Agent({ keepAlive: true, ca: lab.ca, localAddress: clientAddress(NEAR, number) });
  }

  async load(path: string, host = HOST): Promise<Buffer> {
    this.#addresses[host] ??= await this.#lab.lookUp(host);
    const request = get({ agent: this.#agent, host: this.#addresses[host], path, headers: { host } });
    const [response] = await once(request, 'response');
    const body = await buffer(response);
    if (response.statusCode === 200) return body;
    if (response.statusCode !== 307) throw new Error(`${host}${path} has status ${response.statusCode}`);
    this.redirects += 1;
    const next = new URL(response.headers.location);
    return this.load(next.pathname, next.host);
  }
}

async function meanReaderMs(lab: Lab, forMs: number): Promise<number> {
  const waits = await Promise.all(
    Array.from({ length: forMs / READER.everyMs }, async (_, turn) => {
      await sleep(turn * READER.everyMs);
      const askedAt = performance.now();
      await new Client(lab, 100 + turn).load(READER.path);
      return performance.now() - askedAt;
    }),
  );
  return Math.round(mean(waits));
}

async function play({ overflow, nearMbit, farMbit }: CrowdTask): Promise<CrowdOutcome> {
  const size = Math.round((OVERLOAD * 125 * nearMbit * SEGMENT_MS) / VIEWERS);
  const bodies = new Map(SEGMENTS.map(({ path }) => [path, bodyOf(path, { size }, 1)]));
  const contentOf = (path: string): Buffer => bodies.get(path) ?? Buffer.alloc(READER.bytes);
  let beganAt = Number.MAX_SAFE_INTEGER;
  const now = (): number => performance.now() - beganAt;
  const site = `preset = "hls"\n${overflow ? 'overflow = true' : ''}`;
  const lab = await openLab([nearMbit, farMbit], site, ({ url = '' }, response) => {
    response.setHeader('cache-control', `public, max-age=${url === PLAYLIST ? 1 : 600}`);
    response.end(url === PLAYLIST ? playlistAt(SEGMENTS, now()) : contentOf(url));
  });
  await meanReaderMs(lab, CALM_MS / 2);
  const usualMs = await meanReaderMs(lab, CALM_MS);
  beganAt = performance.now();
  let [late, redirects] = [0, 0];
  const watch = async (_: unknown, viewer: number): Promise<void> => {
    const client = new Client(lab, 1 + viewer);
    let [playlist, reloadAt] = ['', (viewer * SEGMENT_MS) / VIEWERS];
    for (const { at, path } of SEGMENTS) {
      const isInTime = (): boolean => now() < at + BEHIND_MS;
      while (isInTime() && !playlist.includes(path)) {
        await sleep(Math.max(0, reloadAt - now()));
        const askedAt = now();
        playlist = String(await client.load(PLAYLIST));
        reloadAt = askedAt + SEGMENT_MS / (playlist.includes(path) ? 1 : 2);
      }
      if (isInTime() && !(await client.load(path)).equals(contentOf(path)))
        throw new Error(`${path} differs`);
      if (!isInTime()) late += 1;
    }
    redirects += client.redirects;
  };
  const [readerMs] = await Promise.all([
    meanReaderMs(lab, SEGMENTS.length * SEGMENT_MS),
    ...Array.from({ length: VIEWERS }, watch),
  ]);
  const percent = (count: number): number => Math.round((1_000 * count) / (VIEWERS * SEGMENTS.length)) / 10;
  return { latePercent: percent(late), redirectedPercent: percent(redirects), usualMs, readerMs };
}

await serveIsolated(play);

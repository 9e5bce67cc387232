import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Agent, request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { EDGE_DEFAULTS } from '../../../node/http/cache/context.ts';
import type { Demand } from '../../../node/http/cache/observation.ts';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { signatureQuery } from '../../../protocol/sites/signed-url.ts';
import { mintToken } from '../../../protocol/sites/token.ts';
import { type EdgeSetting, type EdgeUnderTest, realClock, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';

const TEXT = 'only for members';
const FILM = Buffer.alloc(9 * MIB, TEXT);
const KEY = { id: 'key', secret: new Uint8Array(32).fill(1) };
/** Localhost has no quotas. */
const dispatcher = new Agent({ localAddress: '127.0.1.1' });

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting>, path = '/film'): Promise<void> {
  origin = new FileOrigin();
  origin.put(path, FILM);
  under = await startEdge({ origin: await origin.listen(), ...setting });
}
afterEach(async () => {
  await under.close();
  origin.close();
});

/** Requests the first bytes of a slice. */
async function get(path: string, slice: number, more: Record<string, string> = {}) {
  const range = `bytes=${slice * MIB}-${slice * MIB + TEXT.length - 1}`;
  const { statusCode, headers, body } = await request(under.url + path, {
    dispatcher,
    headers: { range, ...more },
  });
  return { status: statusCode, control: headers['cache-control'], text: await body.text() };
}
const stored = (count: number) => expect.poll(() => under.index.replicas.size).toBe(count);

describe.runIf(hasLoopbackNetwork())('Slices of a private site', () => {
  const site = { private: true, accessKeys: [KEY] };
  const inSeconds = (seconds: number) => Math.floor(Date.now() / 1000) + seconds;
  const signed = (seconds: number) =>
    `/film?${signatureQuery(KEY, `127.0.0.1:${under.port}`, { path: '/film' }, inSeconds(seconds))}`;

  it('shares a slice among all valid credentials, and refuses others', async () => {
    await begin({ site });
    const authorization = `Bearer ${mintToken(KEY, { site: 'test', expires: inSeconds(600) })}`;
    const granted = { status: 206, control: expect.stringContaining('private'), text: TEXT };
    expect(await get('/film', 1, { authorization })).toEqual(granted);
    await stored(2);
    expect(await get(signed(600), 1)).toEqual(granted);
    expect([(await get('/film', 1)).status, (await get(signed(-600), 1)).status]).toEqual([401, 403]);
    expect(origin.requests.map((headers) => headers.authorization)).toEqual([
      undefined,
      undefined,
      undefined,
    ]);
  });

  it('encrypts a slice on disk', async () => {
    await begin({ site });
    await get(signed(600), 1);
    await stored(2);
    const entries = await readdir(under.directory, { recursive: true, withFileTypes: true });
    const files = entries
      .filter((entry) => entry.isFile())
      .map(({ parentPath, name }) => readFile(join(parentPath, name)));
    expect((await Promise.all(files)).map((bytes) => bytes.includes(TEXT))).toEqual([false]);
  });
});

describe.runIf(hasLoopbackNetwork())('Slices of a URL with a token for the origin', () => {
  it('keeps them from other tokens and from shared demand', async () => {
    const demand: Demand[] = [];
    await begin({ deps: { observeSlice: (seen) => demand.push(seen) } }, '/film?token=a');
    expect((await get('/film?token=a', 1)).text).toBe(TEXT);
    await stored(2);
    expect((await get('/film?token=b', 1)).status).toBe(404);
    expect(demand).toMatchObject([{ shareable: false }]);
  });
});

describe.runIf(hasLoopbackNetwork())('Slices under quotas', () => {
  /** Starts an edge at which no time passes, so quotas never recover. Returns the delays, which end immediately. */
  async function beginLimited(quotas: Partial<typeof EDGE_DEFAULTS.quotas>): Promise<number[]> {
    const delays: number[] = [];
    const after = (ms: number, run: () => void) => {
      delays.push(ms);
      // The wait for a head is no quota.
      return realClock.after(ms === 2_500 ? ms : 0, run);
    };
    await begin({
      options: { quotas: { ...EDGE_DEFAULTS.quotas, ...quotas } },
      deps: { clock: { ...realClock, monotonic: () => 0, after } },
    });
    await get('/film', 1);
    await stored(2);
    return delays;
  }

  it('counts each missing slice as a miss, and still serves stored ones', async () => {
    await beginLimited({ misses: 1 });
    const statuses = [];
    // One miss is free, and five more may wait.
    for (const slice of [2, 3, 4, 5, 6, 1]) statuses.push((await get('/film', slice)).status);
    expect(statuses).toEqual([206, 206, 206, 206, 429, 206]);
    expect(origin.sentBytes).toBe(TEXT.length + HEAD_BYTES + 5 * MIB);
  });

  it('charges the whole slice to a client that requests a few bytes of it', async () => {
    const delays = await beginLimited({ bandwidth: 1_000 });
    expect(Math.max(...delays)).toBeGreaterThan(MIB);
  });
});

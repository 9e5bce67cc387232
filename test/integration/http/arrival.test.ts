import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { connect } from 'node:http2';
import { afterEach, describe, expect, it } from 'vitest';
import { accessLine } from '../../../node/admin/telemetry/access-line.ts';
import type { FinishedRequest } from '../../../node/http/cache/observation.ts';
import type { SharedAccessKey, Site } from '../../../protocol/cluster/charter/charter.ts';
import { signatureQuery } from '../../../protocol/sites/signed-url.ts';
import { type EdgeSetting, type EdgeUnderTest, realClock, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

const KEY: SharedAccessKey = { id: 'one', secret: new Uint8Array(32).fill(1) };
const HOST = 'www.test';
/** Longer than any real delay of a test, and than the life of its signed URLs. */
const WAIT_MS = 600_000;

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let site: Site;
let finished: FinishedRequest[];
/** The responses to `/held`, which the test ends. */
let held: ServerResponse[];
/** How far the clock of the main thread is ahead, ms. */
let aheadMs: number;

async function begin(setting: Omit<EdgeSetting, 'origin'>, aheadFromStartMs = 0): Promise<void> {
  [finished, held, aheadMs] = [[], [], aheadFromStartMs];
  origin = await startOrigin(({ url }, response) => {
    response.setHeader('cache-control', 'max-age=3600');
    if (url?.startsWith('/held')) held.push(response);
    else response.end('body');
  });
  const clock = {
    ...realClock,
    now: () => realClock.now() + aheadMs,
    monotonic: () => realClock.monotonic() + aheadMs,
  };
  under = await startEdge({ ...setting, origin: origin.url, deps: { clock, site: () => site } });
  site = under.site;
  under.edge.recorder = {
    around: (_head, _startedAt, serve) => serve(),
    finished: (one) => finished.push(one),
  };
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

const signed = (path: string) =>
  `${path}?${signatureQuery(KEY, HOST, { path }, Math.floor((Date.now() + WAIT_MS / 2) / 1000))}`;
const headOf = (target: string, fields = 'Connection: close\r\n') =>
  `GET ${target} HTTP/1.1\r\nHost: ${HOST}\r\n${fields}\r\n`;
const statusesIn = (text: unknown) =>
  [...String(text).matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, code]) => Number(code));
const overHttp1 = async (target: string) =>
  statusesIn(await rawExchange(under.port, headOf(target), 20_000))[0];

async function overHttp2(target: string): Promise<number> {
  const session = connect(under.url);
  const [headers] = await once(session.request({ ':path': target, ':authority': HOST }).resume(), 'response');
  session.close();
  return headers[':status'];
}

/** Returns the names of the waits in each line of the JSON log that have taken `WAIT_MS`. */
const longWaits = () =>
  finished.map((request) => {
    const { durationMs, waitedMs = {} } = JSON.parse(
      accessLine(request, 0, { format: 'json', client: 'address' }),
    );
    const long = Object.keys(waitedMs).filter((name) => waitedMs[name] >= WAIT_MS / 2);
    return durationMs >= WAIT_MS ? long.join() : '';
  });

const PRIVATE = { private: true, accessKeys: [KEY] };

describe('A request that has waited', () => {
  it.runIf(process.platform === 'linux')(
    'in its HTTP thread keeps its arrival and its credentials, but not a removed key',
    async () => {
      await begin({ threads: 1, site: PRIVATE }, WAIT_MS);
      expect([await overHttp1(signed('/a')), await overHttp2(signed('/b'))]).toEqual([200, 200]);
      site = { ...site, accessKeys: [{ ...KEY, id: 'other' }] };
      expect(await overHttp1(signed('/c'))).toBe(403);
      await expect.poll(longWaits).toEqual(['processor', 'processor', 'processor']);
    },
  );

  it('behind another one of its connection keeps its arrival and its credentials', async () => {
    await begin({ site: PRIVATE });
    // The length sends both requests to Node's server, which begins the second only after the first.
    const heads = headOf(signed('/held'), 'Content-Length: 0\r\n') + headOf(signed('/a'));
    const responses = rawExchange(under.port, heads, 20_000);
    await expect.poll(() => held.length).toBe(1);
    aheadMs += WAIT_MS;
    held[0]?.end('body');
    expect(statusesIn(await responses)).toEqual([200, 200]);
    await expect.poll(longWaits).toEqual(['origin', 'client']);
    expect(await overHttp1(signed('/a'))).toBe(403);
  });

  it('for the origin, a connection or another fetch has that name, and a hit has none', async () => {
    await begin({ originOptions: { connections: 1 } });
    const first = overHttp1('/held');
    await expect.poll(() => held.length).toBe(1);
    const others = [overHttp2('/held'), overHttp1('/next')];
    await expect.poll(() => under.edge.waitingSince(Number.POSITIVE_INFINITY).length).toBe(3);
    await expect.poll(() => under.metrics.counts.get('limit_rejected_total origin.connections')).toBe(1);
    await new Promise((resolve) => setImmediate(resolve));
    aheadMs += WAIT_MS;
    held[0]?.end('body');
    expect(await Promise.all([first, ...others])).toEqual([200, 200, 200]);
    await expect.poll(() => longWaits().sort()).toEqual(['collapsed', 'connection', 'origin']);
    const hit = async () => (await overHttp1('/next')) && finished.at(-1);
    await expect.poll(hit).toMatchObject({ cache: 'hit', waited: undefined });
  });
});

import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { outageRows } from '../../../node/admin/rpc/results/outages.ts';
import { Outages } from '../../../node/daemon/outages.ts';
import type { PeerFill } from '../../../node/http/cache/cluster.ts';
import { OriginHealth } from '../../../node/http/origins/health.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { arrived } from '../../../protocol/core/replica.ts';
import { type EdgeSetting, realClock } from '../../support/edge-under-test.ts';
import { silentLog } from '../../support/step-clock.ts';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';
import type { Handler } from './origin.ts';

const HOUR_MS = 3_600_000;
const cut: Handler = (_request, response) => void response.destroy();
const sends =
  (status: number, fields: Record<string, string> = {}): Handler =>
  ({ headers }, response) =>
    void response
      .writeHead(status, fields)
      .end(status === 200 ? `for ${headers.cookie ?? 'guests'}` : 'down');
const FAILURES = [
  ['is unreachable', cut],
  ['sends a cacheable 503', sends(503, { 'cache-control': 'max-age=600' })],
] as const;

let site: Site;
const setLimit = (staleIfError: string) => {
  site = { ...site, rules: [{ name: 'site', staleIfError }] };
};
async function start(handler: Handler, setting: Partial<EdgeSetting> = {}): Promise<void> {
  await begin(handler, { options: { staleIfErrorSeconds: 3600 }, ...setting, deps: { site: () => site } });
  site = under.site;
}
async function store(path: string, headers: Record<string, string> = {}): Promise<void> {
  await get(path, headers);
  await expect.poll(() => held(path), { interval: 2 }).toHaveLength(1);
}
const visit = async (path = '/a') => (await get(path)).status;
afterEach(end);

describe.each(FAILURES)('While the origin %s', (_how, failure) => {
  it.each([
    ['max-age=10', true],
    ['s-maxage=10', true],
    ['max-age=10, stale-if-error=5', true],
    ['s-maxage=10, must-revalidate', false],
  ])('a limit that is raised late decides on a response with %s', async (control, isServed) => {
    await start(sends(200, { 'cache-control': control }));
    await store('/a');
    origin.handler = failure;
    under.demand.push(30 * HOUR_MS);
    expect(await visit()).toBeGreaterThan(500);
    setLimit('2d');
    expect((await visit()) === 200).toBe(isServed);
    setLimit('1d');
    expect(await visit()).toBeGreaterThan(500);
  });

  it('HEAD gets the expired response', async () => {
    await start(sends(200, { 'cache-control': 'max-age=10' }));
    await store('/a');
    origin.handler = failure;
    under.demand.push(60_000);
    const { statusCode, headers } = await request(`${under.url}/a`, { method: 'HEAD' });
    expect([statusCode, headers['cache-status']]).toEqual([200, expect.stringContaining('fwd=stale')]);
  });

  it('a page without a lifetime is not served', async () => {
    await start(sends(200, { etag: '"1"' }));
    setLimit('2d');
    await get('/account', { cookie: 'user=ann' });
    await get('/about');
    origin.handler = failure;
    expect(await visit('/account')).toBeGreaterThan(500);
    expect(await visit('/about')).toBeGreaterThan(500);
  });

  /** A peer that is slower than the origin, and whose response has expired a minute ago. */
  const slowPeer: EdgeSetting['fill'] = ({ index, blobs }): PeerFill => ({
    timeoutMs: 10_000,
    isHeld: () => true,
    async fill({ key, key16, site: { id } }, { use, onSlowerPeers }) {
      const pull = async () => {
        const at = under.demand.now() - 70_000;
        const stored = await index.store(index.begin(key, key16, id), {
          variant: '',
          status: 200,
          headers: [['cache-control', 'max-age=10']],
          content: await blobs.put(Buffer.from('peer')),
          size: 4,
          requestedAt: at,
          receivedAt: at,
          tags: [],
          source: 'client',
        });
        return stored && arrived(stored);
      };
      return use === 'preferred' ? pull() : void onSlowerPeers?.({ pull });
    },
  });

  it('the first request gets the expired response of a peer, and reaches the origin once', async () => {
    await start(failure, { fill: slowPeer });
    expect(String((await get('/a')).bytes)).toBe('peer');
    expect(origin.seen).toHaveLength(1);
  });

  it('a younger response of a peer replaces one that is too old', async () => {
    await start(sends(200, { 'cache-control': 'max-age=10' }), { fill: slowPeer });
    await store('/a');
    origin.handler = failure;
    under.demand.push(2 * HOUR_MS);
    expect(String((await get('/a')).bytes)).toBe('peer');
  });
});

describe('An outage', () => {
  it.each([500, 503])('with status %i is reported with its answered share, until it ends', async (status) => {
    const health = new OriginHealth({ clock: realClock, log: silentLog });
    await start(sends(200, { 'cache-control': 'max-age=10' }), { originDeps: { health } });
    const outages = new Outages(health, { all: [site], ofId: () => site });
    under.edge.recorder = outages.beside({
      around: (_head, _startedAt, serve) => serve(),
      finished: () => undefined,
    });
    await store('/a');
    origin.handler = sends(status);
    under.demand.push(60_000);
    for (const path of ['/a', '/a', '/a', '/b']) await get(path);
    await expect
      .poll(() => outageRows(outages.list(), Date.now())[0]?.[1])
      .toMatch(
        /^test has failed since .*status 50.\); 75.*% of 4 requests answered, 3 with expired responses$/,
      );
    origin.handler = sends(200);
    await get('/b');
    expect([outages.list(), health.hasFailing]).toEqual([[], false]);
  });
});

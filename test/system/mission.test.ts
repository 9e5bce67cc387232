// The whole design on three real daemons that have only default settings, so an epoch takes 30 s.
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { resolve } from '../e2e/resolver.ts';

const HOST = 'www.test';
const ADDRESSES = ['127.0.9.1', '127.0.9.2', '127.0.9.3'];
const [HOUR_MS, DAY_MS] = [3_600_000, 86_400_000];
const SIX_EPOCHS_MS = 180_000;
/** Clients of the second region want this file at the same hour of each day. */
const DAILY = '/evening-news.jpg';

const directory = scratch(afterAll);
let origin: TestOrigin;
let cluster: TestCluster;
let [first, second, third] = [] as unknown as [Daemon, Daemon, Daemon];

const get = (pop: Daemon, path: string) => http({ url: pop.ready.http + path, headers: { host: HOST } });
const epochsOf = async (pop: Daemon) => (await pop.rpc<Result<'epochs'>>('epochs')).epochs;

/** Returns the requests of a week in which `DAILY` peaked at the hour that begins next. */
function oldRequests() {
  const nextHour = HOUR_MS * Math.ceil(Date.now() / HOUR_MS);
  return Array.from({ length: 7 * 60 }, (_, turn) => ({
    at: nextHour - (7 - Math.floor(turn / 60)) * DAY_MS + (turn % 60) * 60_000,
    client: `10.1.${turn % 60}.1`,
    method: 'GET',
    url: DAILY,
    host: HOST,
    status: 200,
    bytes: 4_000,
  }));
}

describe('A cluster with default settings', () => {
  beforeAll(async () => {
    origin = await startOrigin();
    cluster = await startCluster(directory, 3, {
      origin: origin.url,
      addresses: ADDRESSES,
      charter: (toml) => toml.replace(/^(epoch|horizon) = .*$/gm, '').replace('"*"', `"${HOST}"`),
    });
    [first, second, third] = cluster.pops as [Daemon, Daemon, Daemon];
    await cluster.meshed();
    await first.rpc('ingest', { observations: oldRequests() });
    for (let turn = 0; turn < 5; turn += 1) await get(first, '/popular');
  });
  afterAll(() => Promise.all([...cluster.pops.map((pop) => pop.stop('SIGKILL')), origin.close()]));

  it('steers each region to its own PoP', async () => {
    for (const [region, address] of ADDRESSES.entries())
      await expect.poll(() => resolve(first, 'cdn.test', `10.${region}.7.0`)).toEqual([address]);
  });

  it('tells every PoP what the clients of another one request', async () => {
    const isKnown = async () => {
      const epochs = await epochsOf(third);
      const requests = epochs.reduce((sum, epoch) => sum + epoch.requests, 0);
      return requests >= 5 && epochs.some(({ summaries }) => summaries === 3);
    };
    await until('the third PoP has all summaries of an epoch', isKnown, SIX_EPOCHS_MS);
    const busiest = async () =>
      (await third.rpc<Result<'forecast'>>('forecast', { resource: `${HOST}/popular` })).regions[0];
    // An epoch counts a summary that arrives while it forecasts, but only the next one forecasts from it.
    await expect
      .poll(busiest, { timeout: SIX_EPOCHS_MS })
      .toSatisfy((row) => row?.region === 'r0' && Number(row.mean[0]) > 0);
  });

  it('agrees on one decision that has the proposals of all PoPs', async () => {
    // The first decision can follow a plan that a PoP has made by itself, and its epoch then shows that plan.
    const decided = async () =>
      (await epochsOf(first)).find(({ height, included }) => Number(height) > 1 && included === 3);
    await until('a decision includes every PoP', async () => !!(await decided()), SIX_EPOCHS_MS);
    const { height, decision } = (await decided())!;
    for (const pop of [second, third])
      await expect
        .poll(async () => (await epochsOf(pop)).find((epoch) => epoch.height === height))
        .toMatchObject({ state: 'agreed', decision });
  });

  it('makes the first request for a file a hit, because of a forecast', async () => {
    const isStored = async () =>
      (await second.rpc<Result<'replicas'>>('replicas', { prefix: HOST + DAILY })).replicas.length > 0;
    await until('the second PoP has the file of its peak', isStored, SIX_EPOCHS_MS);
    const { headers, body } = await get(second, DAILY);
    expect([headers['cache-status'], body]).toEqual([
      expect.stringContaining('; hit'),
      bodyOf(DAILY, 1, 4_000),
    ]);
    await expect
      .poll(async () => (await second.rpc<Result<'accuracy'>>('accuracy')).copies)
      .toContainEqual(expect.objectContaining({ kind: 'forecast', uses: 1 }));
  });

  it('serves no old version once a purge is acknowledged', async () => {
    for (const pop of cluster.pops) await get(pop, DAILY);
    origin.versions.set(DAILY, 2);
    const purge = { url: `http://${HOST}${DAILY}`, wait: true };
    expect(await third.rpc('purge', purge)).toMatchObject({ complete: true, missing: [] });
    for (const pop of cluster.pops) expect((await get(pop, DAILY)).body).toEqual(bodyOf(DAILY, 2, 4_000));
  });

  it('steers the clients of a dead PoP to the next one', async () => {
    await third.stop('SIGKILL');
    await until(
      'DNS avoids the PoP',
      async () => (await resolve(first, 'cdn.test', '10.2.7.0'))[0] === ADDRESSES[1],
    );
  });
});

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { forEachOf } from '../../protocol/core/ports/waiting.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { presage } from '../support/command.ts';

const FILES = 3_000;
const CLIENTS = 24;

describe('`top` and `tail` in a cluster', () => {
  let origin: TestOrigin;
  let cluster: TestCluster;
  const directory = scratch(afterAll);
  const run = (pop: number, ...args: string[]) =>
    presage([...args, '--data-dir', cluster.pops[pop]!.dataDir]);
  const rpc = (pop: number) => rpcClient(cluster.pops[pop]!.dataDir);
  const get = (pop: number, path: string, host = 'shop.example') =>
    http({ url: `${cluster.pops[pop]!.ready.http}${path}`, headers: { host } });

  beforeAll(async () => {
    origin = await startOrigin();
    origin.failing.add('/api/cart');
    cluster = await startCluster(directory, 3, {
      origin: origin.url,
      epoch: '30s',
      site: `[[sites]]\nid = "local"\nhosts = ["local.example"]\norigin = "${origin.url}"\nallow = ["pop0", "pop1"]`,
      flags: (index) => (index === 0 ? ['--http-threads', '2'] : []),
    });
    await cluster.meshed();
  });

  afterAll(async () => {
    await Promise.all(cluster?.pops.map((pop) => pop.stop('SIGKILL')) ?? []);
    await origin?.close();
  });

  it('names the one URL that fails among thousands, without its credentials', async () => {
    await forEachOf([...Array(FILES).keys()], CLIENTS, async (file) => {
      await get(file % 3, `/files/${file}.jpg`);
      if (file % 25 === 0) await get(file % 3, `/api/cart?session=s${file}`);
    });
    const { out } = await run(1, 'top', '--by', 'errors');
    expect(out).toMatch(/120 .* pop0,pop1,pop2 +shop\.example\/api\/cart\?session=… +500 from the origin\n$/);
    expect((await run(0, 'explain', 'shop.example/api/cart?session=s0')).out).toContain(
      'its requests get 500 from the origin',
    );
  });

  it('counts each hit of an HTTP thread once, and follows it from another PoP', async () => {
    const following = run(1, 'tail', '--match', '/hot', '--cache', 'hit', '--count', '30', '--json');
    let [sent, hasEnded] = [0, false];
    void following.finally(() => {
      hasEnded = true;
    });
    await until('the tail has ended', async () => {
      for (const end = sent + 10; sent < end; sent += 1) await get(0, '/hot');
      return hasEnded;
    });
    const lines = (await following).out.trim().split('\n');
    expect(lines.map((line) => JSON.parse(line))).toMatchObject(
      Array(30).fill({ pop: 'pop0', url: 'shop.example/hot' }),
    );
    expect((await rpc(0).call('status', {})).httpThreads.some(({ hits }) => hits > 0)).toBe(true);
    const [row] = (await rpc(1).call('top', { match: '/hot' })).urls;
    expect(row!.requests - row!.misses).toBe(sent - 1);
  });

  it('shows no URL at a PoP outside the allow list', async () => {
    const ask = (pop: number) => rpc(pop).call('tail', { id: 'a' });
    await Promise.all([0, 2].map(ask));
    await get(1, '/plans', 'local.example');
    expect((await ask(0)).requests).toMatchObject([{ url: 'local.example/plans' }]);
    expect(await ask(2)).toMatchObject({ requests: [], withheld: ['local'] });
    expect((await rpc(0).call('top', { site: 'local' })).urls).toHaveLength(1);
    expect(await rpc(2).call('top', { site: 'local' })).toMatchObject({ urls: [], withheld: ['local'] });
  });

  it('ranks the clients and user agents of all PoPs, and shows a user agent only if asked', async () => {
    const ask = (agent?: true) => rpc(1).call('tail', { id: `${agent}`, match: '/scraped', agent });
    await Promise.all([ask(), ask(true)]);
    const headers = { host: 'shop.example', 'user-agent': 'Scraper/1.0' };
    for (const pop of [1, 2])
      await http({ url: `${cluster.pops[pop]!.ready.http}/scraped`, headers, localAddress: '127.0.9.9' });
    expect((await ask(true)).requests.map(({ agent }) => agent)).toEqual(['Scraper/1.0', 'Scraper/1.0']);
    expect((await ask()).requests.map(({ agent }) => agent)).toEqual([undefined, undefined]);
    for (const [of, name] of [
      ['clients', '127.0.9.9'],
      ['networks', '127.0.9.0/24'],
      ['agents', 'Scraper/1.0'],
    ] as const)
      await expect
        .poll(async () => (await run(0, 'top', '--of', of, '--by', 'bytes')).out)
        .toMatch(new RegExp(`\\n +2 .* pop1,pop2 +main +${name}\\n`));
  });

  it('counts revalidations apart from hits', async () => {
    await until('the page is stored', async () =>
      /; hit/.test(String((await get(1, '/page')).headers['cache-status'])),
    );
    await rpc(1).call('purge', { url: 'shop.example/page', soft: true, wait: true });
    await get(1, '/page');
    await expect.poll(async () => (await rpc(1).call('status', {})).requests.revalidated).toBe(1);
    expect((await rpc(0).call('sites', { site: 'main' })).sites[0]?.totals.revalidated).toBe(1);
  });

  it('names the error of a PoP, a PoP that is gone, and a wrong filter', async () => {
    await cluster.pops[2]!.stop('SIGKILL');
    origin.down = true;
    await get(0, '/down');
    expect((await run(1, 'top', '--match', '/down')).out).toMatch(/502 ORIGIN_.*Not included: pop2/s);
    expect((await run(1, 'tail', '--status', '5')).err).toContain('such as 404 or 5xx');
    expect((await run(1, 'top', '--pop', 'fra')).err).toContain('no PoP is called fra');
  });
});

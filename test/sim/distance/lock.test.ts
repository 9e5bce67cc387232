import { afterEach, describe, expect, it } from 'vitest';
import { STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

let cluster: DistantCluster;
afterEach(() => cluster.stop());

const crowdAt = (...pops: number[]) => pops.flatMap((pop) => Array<number>(20).fill(pop));
const CROWD = crowdAt(NEAR, FAR, NEIGHBOR);

/** Returns the times that the clients took, the shortest first. All must get the file. */
async function waits(path: string, clients = CROWD) {
  const responses = await cluster.get(path, ...clients);
  expect(responses.filter(({ isWhole }) => !isWhole)).toEqual([]);
  return responses.map(({ ms }) => ms).sort((a, b) => a - b);
}

describe('A crowd at three PoPs', () => {
  it.each([
    ['', 3],
    ['_ga=1', 3],
    ['session=1', 6],
  ])(
    'with the cookie "%s" costs a slow origin at most %i requests, also after a 404',
    async (cookie, most) => {
      cluster = await DistantCluster.start();
      cluster.headers = cookie ? ['cookie', cookie] : [];
      cluster.origin.faultOf = () => ({ status: 404 });
      await cluster.get('/missing~100', NEAR, FAR, NEIGHBOR);
      cluster.origin.faultOf = () => ({ delayMs: 3_000 });
      for (const path of ['/new~100', '/missing~100']) {
        await waits(path);
        expect(cluster.origin.requests).toBeLessThanOrEqual(most);
      }
    },
  );

  it.each(['home', 'auto'] as const)(
    'reaches a long poll after one interval, and then at once, with shield = "%s"',
    async (shield) => {
      cluster = await DistantCluster.start({ shield });
      Object.assign(cluster.origin, { state: 'personal', faultOf: () => ({ delayMs: 20_000 }) });
      expect((await waits('/poll~100')).at(-1)).toBeLessThan(26_000);
      expect(cluster.origin.requests).toBe(CROWD.length);
      expect((await waits('/poll~100')).at(-1)).toBeLessThan(21_000);
    },
  );

  it('costs one request if the origin takes longer than the lifetime', async () => {
    cluster = await DistantCluster.start({ shield: 'home' });
    await cluster.warm('a');
    const date = new Date(cluster.running(NEAR).edge.core.context.deps.clock.now()).toUTCString();
    Object.assign(cluster.origin, { cacheControl: 'max-age=2', fields: [['date', date]], state: 'slow' });
    await waits('/a/page~100');
    expect(cluster.origin.requests).toBe(1);
  });

  it('is served after one interval if the first request hangs, also for an expired page', async () => {
    cluster = await DistantCluster.start({ shield: 'home' });
    cluster.origin.cacheControl = 'max-age=10, must-revalidate';
    cluster.origin.faultOf = () => (cluster.origin.requests === 1 ? { delayMs: 50_000 } : {});
    for (const _ of ['new', 'expired']) {
      expect((await waits('/page~100')).at(-1)).toBeLessThan(6_000);
      await cluster.wait(11_000);
    }
  });

  it.each([
    [1_000_000, true],
    [1_000_000, false],
    [10_000_000, true],
  ])('does not wait for a body of %i bytes that stalls (validators: %s)', async (size, hasValidators) => {
    cluster = await DistantCluster.start({ shield: 'home' });
    await cluster.warm('a');
    cluster.origin.hasValidators = hasValidators;
    cluster.origin.faultOf = () => (cluster.origin.requests === 1 ? { stallMs: 40_000 } : {});
    expect((await waits(`/a/file~${size}`, [NEAR, NEAR, NEAR, FAR, FAR])).at(-2)).toBeLessThan(15_000);
  });
});

describe('A crowd at one PoP', () => {
  it.each([
    [['/files/*'], 4],
    [['/*'], 20],
  ])('under a lifetime for %j costs an origin that takes 12 s %i requests', async (path, requests) => {
    cluster = await DistantCluster.start({ shield: 'off', rules: [{ name: 'files', path, lifetime: '1h' }] });
    cluster.origin.faultOf = () => ({ delayMs: 12_000 });
    expect((await waits('/files/a~100', crowdAt(NEAR))).at(-1)).toBeLessThan(13_000);
    expect(cluster.origin.requests).toBe(requests);
  });

  it('goes at once if the response has expired on its way', async () => {
    cluster = await DistantCluster.start({ shield: 'off' });
    Object.assign(cluster.origin, { cacheControl: 'max-age=2', fields: [['age', '1']], state: 'slow' });
    expect((await waits('/a~100', crowdAt(NEAR))).at(-1)).toBeLessThan(7_000);
  });

  it('does not wait for a marker while the URL needs its sessions', async () => {
    cluster = await DistantCluster.start({ shield: 'off' });
    cluster.headers = ['cookie', 'session=1'];
    cluster.origin.admits = (headers) => headers.has('cookie');
    cluster.origin.faultOf = () => ({ delayMs: 800 });
    expect((await waits('/me~100', crowdAt(NEAR))).at(-1)).toBeLessThan(2_500);
    for (const _ of [1, 2]) expect((await waits('/me~100', crowdAt(NEAR))).at(-1)).toBeLessThan(900);
  });

  it('does not inherit the failure of its first request', async () => {
    cluster = await DistantCluster.start({ shield: 'off' });
    cluster.origin.faultOf = () => (cluster.origin.requests === 1 ? { status: 503 } : {});
    const responses = await cluster.get('/a~100', ...crowdAt(NEAR));
    expect(responses.filter(({ isWhole }) => !isWhole)).toHaveLength(1);
  });
});

describe('A parent', () => {
  it.each([
    ['/unlock?pin=1', [], false],
    ['/unlock/1234', [{ name: 'all', path: ['/*'], lifetime: '1h' }], false],
    ['/photo.jpg?pin=1', [], false],
    ['/new/clip.mp4', [], true],
    ['/files/1234', [{ name: 'files', path: ['/files/*'], lifetime: '1h' }], true],
    ['/a/similar', [], true],
  ])('is asked for %s under %j: %s', async (path, rules, isAsked) => {
    cluster = await DistantCluster.start({ shield: 'auto', rules });
    await cluster.warm('a', 1_000_000);
    cluster.origin.faultOf = () => ({ status: 403 });
    cluster.origin.requests = 0;
    await cluster.finish(
      cluster.pop(FAR).request({ host: STALE_HOST, path, address: '192.0.2.1', headers: [] }),
    );
    // The origin has served the parent, so its refusal is final.
    expect(cluster.origin).toMatchObject({ requests: 1, last: { pop: isAsked ? NEAR : FAR } });
  });

  it.each([429, 503])(
    'that gets %i fails no client of its child, which skips and names it',
    async (status) => {
      cluster = await DistantCluster.start({ shield: 'home' });
      await cluster.warm('a');
      let refusals = 0;
      cluster.origin.faultOf = (pop) => (pop === NEAR && ++refusals ? { status } : {});
      for (let file = 0; file < 8; file++) await waits(`/a/new-${file}~100`, [FAR]);
      expect(refusals).toBe(3);
      const { parents } = cluster.running(FAR).edge.core.context.deps.cluster!;
      expect(parents?.problems()).toMatchObject([{ code: 'PARENT_SKIPPED' }]);
      await cluster.wait(60_000);
      expect(parents?.problems()).toEqual([]);
    },
  );

  it('does not pass on the failure of its own client, whose body breaks off before the first byte', async () => {
    cluster = await DistantCluster.start({ shield: 'home' });
    await cluster.warm('a');
    cluster.origin.faultOf = () => (cluster.origin.requests === 1 ? { cutMs: 1_000 } : {});
    expect(await cluster.get('/a/new~100', NEAR, FAR)).toMatchObject([{ isWhole: false }, { isWhole: true }]);
  });

  it.each([401, 403, 451])('that has only ever got %i fails no client of its child', async (status) => {
    cluster = await DistantCluster.start({ shield: 'home' });
    let refusals = 0;
    cluster.origin.faultOf = (pop) => (pop !== FAR && ++refusals ? { status } : {});
    for (let file = 0; file < 20; file++) {
      await waits(`/a/new-${file}~100`, [FAR]);
      if (refusals > 0) cluster.running(FAR).edge.core.context.deps.fetchTimes.isFailing = () => true;
    }
    expect(refusals).toBeGreaterThan(1);
  });

  it('does not double the load of an origin that fails all PoPs', async () => {
    cluster = await DistantCluster.start({ shield: 'home' });
    await cluster.warm('a');
    cluster.origin.faultOf = () => ({ status: 429 });
    for (const requests of [2, 1, 1]) {
      await cluster.get('/a/new~100', FAR);
      expect(cluster.origin.requests).toBe(requests);
    }
  });

  it('is not used for a path whose responses were all unstorable', async () => {
    cluster = await DistantCluster.start();
    await cluster.warm('a');
    cluster.origin.state = 'personal';
    for (const listener of [1, 2]) {
      await waits(`/radio~1000000?listener=${listener}`, [FAR]);
      expect(cluster.origin.last?.pop).toBe(FAR);
    }
  });
});

import { afterEach, describe, expect, it } from 'vitest';
import { contentRange, parseRanges } from '../../../node/http/semantics/ranges.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import { LONG } from '../../support/long.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import type { Reply, ServerRequest } from '../world/server.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const POPS = [NEAR, FAR, NEIGHBOR];
let cluster: DistantCluster;
afterEach(() => cluster.stop());

/** Every write changes all content. */
const origin = { version: 1, isTagFixed: false, readMs: 5, bodyMs: 0, writeStatus: 204, reads: 0 };

const sleep = (ms: number) => new Promise<void>((resolve) => cluster.after(ms, resolve));

async function reply({ method, headers }: ServerRequest): Promise<Reply> {
  const isRead = method === 'GET';
  if (isRead) origin.reads += 1;
  else if (origin.writeStatus < 400) origin.version += 1;
  const etag = origin.isTagFixed ? '"same"' : `"${origin.version}"`;
  const isCurrent = headers['if-none-match'] === etag;
  const body = isRead ? `v${origin.version}` : '';
  const { bodyMs } = origin;
  await sleep(isRead ? origin.readMs : 5);
  return {
    status: isRead ? (isCurrent ? 304 : 200) : origin.writeStatus,
    headers: { etag, 'cache-control': 'max-age=3600' },
    body,
    fault: isRead && bodyMs > 0 ? { at: 0, kind: 'stall', ms: bodyMs } : undefined,
  };
}

async function start(site: Partial<Site> = {}): Promise<void> {
  Object.assign(origin, { version: 1, isTagFixed: false, readMs: 5, bodyMs: 0, writeStatus: 204, reads: 0 });
  cluster = await DistantCluster.start({ shield: 'home', ...site });
  cluster.origin.handler = reply;
}

/** Lets no more time pass than some work needs. */
async function finish<T>(work: Promise<T>): Promise<T> {
  let hasEnded = false;
  void work.finally(() => {
    hasEnded = true;
  });
  while (!hasEnded) await cluster.wait(5);
  return work;
}

let clients = 0;
const begin = async (pop: number, method: string, path: string, headers: string[] = []) => {
  const address = addressIn(pop, clients++);
  const response = await cluster.pop(pop).request({ host: STALE_HOST, method, path, headers, address });
  return response?.body.toString();
};
const send = (...request: Parameters<typeof begin>) => finish(begin(...request));
const read = (pop: number, ...paths: string[]) =>
  finish(Promise.all(paths.map((path) => begin(pop, 'GET', path))));
const current = (paths: readonly unknown[]) => paths.map(() => `v${origin.version}`);
const purges = () => cluster.running(NEAR).store.purges.size;
const issued = () => cluster.running(NEAR).store.purges.ordinal;
const numbered = (count: number, name: string) => Array.from({ length: count }, (_, at) => `${name}${at}`);

async function store(pop: number, ...paths: string[]): Promise<void> {
  await read(pop, ...paths);
  await cluster.wait(1_000);
}

describe('A write through one PoP', () => {
  it.each([
    ['PUT', '/a', [], ['/a']],
    ['DELETE', '/a', [], ['/a']],
    ['POST', '/page', [], ['/page', '/page?_rsc=1']],
    ['POST', '/page?x=1', [], ['/page?x=1', '/page?x=1&_rsc=1']],
    ['POST', '/page?/save', ['X-SvelteKit-Action', 'true'], ['/page', '/page/__data.json?x=01']],
    ['POST', '/', ['X-SvelteKit-Action', 'true'], ['/', '/__data.json?x=01']],
    ['POST', '/page?x=1&/save', [], ['/page?x=1']],
    ['POST', '/page.data', [], ['/page', '/page.data']],
    ['PUT', '/a?X-Amz-Signature=1', [], ['/a']],
    ['MOVE', '/a.txt', ['Destination', `https://${STALE_HOST}/b%20c.txt`], ['/a.txt', '/b%20c.txt']],
    ['COPY', '/from/', ['Destination', '/to/'], ['/to/deep/a']],
    ['MOVE', '/from', ['Destination', '/to'], ['/from/a', '/to/a']],
    ['DELETE', '/a%5Bb/', [], ['/a[b/x', '/a%5Bb/y']],
    ['PUT', '/@s%2fn', [], ['/@s/n', '/%40s%2Fn', '/@s%2Fn']],
    ['PUT', '/a[b', [], ['/a%5Bb']],
  ])('%s %s %j renews %j there at once, and elsewhere soon', async (method, path, headers, changed) => {
    await start();
    await store(NEIGHBOR, '/other', ...changed);
    await send(FAR, method, path, headers);
    await cluster.wait(method === 'PUT' ? 0 : 1_000);
    // The writer's response would announce a newer version.
    if (method !== 'PUT') expect(await read(NEIGHBOR, ...changed)).toEqual(current(changed));
    for (const pop of [FAR, NEAR, NEIGHBOR]) expect(await read(pop, ...changed)).toEqual(current(changed));
    expect(await read(NEIGHBOR, '/other')).toEqual(['v1']);
  });

  it('replaces a response that has kept its ETag, also after a crash', async () => {
    await start();
    origin.isTagFixed = true;
    await store(NEIGHBOR, '/a');
    await send(FAR, 'PUT', '/a');
    cluster.crash(FAR);
    await cluster.wait(10);
    await cluster.add(FAR, 5_000);
    for (const pop of [FAR, NEIGHBOR]) expect(await read(pop, '/a')).toEqual(['v2']);
  });

  it.each([
    ['MOVE', '/from/', ['Destination', '/to/'], '/to/film'],
    ['DELETE', '/to/', [], '/to/film'],
    ['PUT', '/to/film', [], '/to/film?download'],
  ])('%s %s %j ends the slices of %s, whose ETag stays', async (method, target, headers, path) => {
    await start();
    const size = 10 * SLICE_BYTES;
    cluster.origin.handler = async (asked) => {
      if (asked.method !== 'GET') return reply(asked);
      const fields = { etag: '"same"', 'cache-control': 'max-age=3600', 'accept-ranges': 'bytes' };
      if (asked.headers['if-none-match']) return { status: 304, headers: fields };
      const [range] = parseRanges(String(asked.headers.range), size) ?? [];
      const body = Buffer.alloc(size, `${origin.version}`).subarray(range?.start, range?.end);
      const place = range && { 'content-range': contentRange(range, size) };
      return { status: range ? 206 : 200, headers: { ...fields, ...place }, body };
    };
    // The second purge has to wait, and its write must hold meanwhile.
    for (const pops of [[NEIGHBOR, FAR], [FAR]]) {
      for (const pop of pops) await send(pop, 'GET', path, ['Range', `bytes=0-${2 * SLICE_BYTES - 1}`]);
      await cluster.wait(pops.length > 1 ? 1_000 : 0);
      await send(FAR, method, target, headers);
      await cluster.wait(pops.length > 1 ? 300 : 0);
      for (const pop of pops)
        expect(new Set(await send(pop, 'GET', path))).toEqual(new Set(`${origin.version}`));
    }
  });

  it('is purged after a crash, although its purge had to wait', async () => {
    await start();
    await store(NEIGHBOR, '/folder/a');
    // The same folder is purged only once in two seconds.
    await send(FAR, 'DELETE', '/folder/');
    await cluster.wait(300);
    await finish(Promise.all([FAR, NEIGHBOR].map((pop) => begin(pop, 'GET', '/folder/a'))));
    await send(FAR, 'DELETE', '/folder/');
    cluster.crash(FAR);
    await cluster.wait(10);
    expect(await read(NEIGHBOR, '/folder/a')).toEqual(['v2']);
    await cluster.add(FAR, 5_000);
    for (const pop of [NEIGHBOR, FAR]) expect(await read(pop, '/folder/a')).toEqual(['v3']);
  });

  it.each(POPS)(
    'reaches a child that joins an older fetch of its parent, when it goes through PoP %i',
    async (writer) => {
      await start();
      for (const [at, path] of numbered(6, '/joined/').entries()) {
        const [first, second] = POPS.filter((pop) => pop !== writer).toSorted((a, b) =>
          at % 2 ? a - b : b - a,
        );
        Object.assign(origin, { readMs: 300, bodyMs: 2_000, reads: 0 });
        const early = begin(first!, 'GET', path);
        while (origin.reads === 0) await cluster.wait(5);
        await send(writer, 'PUT', path);
        await cluster.pass(4_000, Promise.all([early, begin(second!, 'GET', path)]));
        expect(await read(second!, path)).toEqual(current([path]));
      }
    },
  );

  it.each([5, 3_000])('overtakes a fetch of %i ms that another PoP has not announced', async (readMs) => {
    await start();
    origin.readMs = readMs;
    const early = Promise.all(['/a', '/b'].map((path) => begin(NEIGHBOR, 'GET', path)));
    while (origin.reads < 2) await cluster.wait(5);
    origin.readMs = 5;
    await finish(Promise.all(['/a', '/b'].map((path) => begin(FAR, 'PUT', path))));
    expect(await read(FAR, '/a')).toEqual(['v3']);
    await cluster.pass(5_000, early);
    expect(await read(NEIGHBOR, '/a', '/b')).toEqual(['v3', 'v3']);
  });

  it.each(['connected', 'absent'])(
    'reaches a PoP that is %s, and is not known to store the URL',
    async (state) => {
      await start();
      origin.isTagFixed = true;
      await store(NEIGHBOR, '/a', '/other');
      cluster.running(FAR).store.replicas.catalogue.peers.holders = () => [];
      if (state === 'absent') await cluster.pass(5_000, cluster.pop(NEIGHBOR).stop());
      await send(FAR, 'PUT', '/a');
      await cluster.wait(2_000);
      await cluster.add(NEIGHBOR, 5_000);
      expect(await read(NEIGHBOR, '/a', '/other')).toEqual(['v2', 'v1']);
    },
  );

  it.each(['crash', 'stop'])('is still reported after a %s, to the PoPs that lack it', async (end) => {
    await start({ shield: 'off' });
    origin.isTagFixed = true;
    await store(NEIGHBOR, '/a', '/b', '/other');
    await cluster.pass(5_000, cluster.pop(NEIGHBOR).stop());
    for (const path of ['/a', '/b']) {
      cluster.running(FAR).store.replicas.catalogue.peers.holders = () => [];
      await send(FAR, 'PUT', path);
      await cluster.wait(2_000);
      await store(NEAR, path);
      if (end === 'crash') cluster.crash(FAR);
      await cluster.pass(5_000, end === 'crash' ? Promise.resolve() : cluster.pop(FAR).stop());
      await cluster.add(FAR, 5_000);
    }
    expect(purges()).toBe(0);
    await cluster.add(NEIGHBOR, 5_000);
    expect(await read(NEIGHBOR, '/a', '/b', '/other')).toEqual(['v3', 'v3', 'v1']);
  });

  it('is reported after a power failure that follows its response', async () => {
    await start({ shield: 'off' });
    for (const path of numbered(6, '/lost')) {
      await store(NEIGHBOR, path);
      cluster.running(FAR).store.replicas.catalogue.peers.holders = () => [];
      await finish(begin(FAR, 'PUT', path).then(() => cluster.pop(FAR).crash()));
      await cluster.add(FAR, 5_000);
      expect(await read(NEIGHBOR, path)).toEqual(current([path]));
    }
  });

  it('outlasts an eviction that a power failure undoes', async () => {
    await start({ shield: 'off' });
    const path = '/evicted';
    await store(NEIGHBOR, path);
    await cluster.wait(2_000);
    cluster.running(FAR).store.replicas.catalogue.peers.holders = () => [];
    // The PoP has forgotten the response, but its disk has not.
    cluster.running(NEIGHBOR).store.replicas.catalogue.has = () => false;
    cluster.running(NEIGHBOR).store.replicas.sync = () => new Promise(() => undefined);
    await send(FAR, 'PUT', path);
    await cluster.wait(2_000);
    cluster.pop(NEIGHBOR).crash();
    await cluster.add(NEIGHBOR, 5_000);
    expect(await read(NEIGHBOR, path)).toEqual(current([path]));
  });

  it('is not applied again after a crash, once its deletion is durable', async () => {
    await start({ shield: 'off' });
    await send(FAR, 'PUT', '/a');
    await store(FAR, '/a');
    await cluster.wait(2_000);
    cluster.pop(FAR).crash();
    await cluster.add(FAR, 5_000);
    expect(cluster.running(FAR).store.replicas.usage().replicas).toBe(1);
  });

  it('applies to its own PoP while its purge has to wait', async () => {
    await start();
    await store(NEIGHBOR, '/page', '/page?_rsc=1');
    for (const _ of POPS) {
      await send(FAR, 'POST', '/page');
      expect(await read(FAR, '/page', '/page?_rsc=1')).toEqual(current([1, 2]));
      const { reads } = origin;
      await read(FAR, '/page?_rsc=1');
      expect(origin.reads).toBe(reads);
    }
  });

  it('works through a PoP that may not store the site', async () => {
    await start({ allow: ['pop-0', 'pop-2'] });
    await store(NEIGHBOR, '/a');
    await send(FAR, 'PUT', '/a');
    await cluster.wait(1_000);
    expect(await read(NEIGHBOR, '/a')).toEqual(['v2']);
  });

  it('costs no purge if it is refused, or if nothing is stored, or if the file is new', async () => {
    await start();
    await store(NEIGHBOR, '/a');
    for (const method of ['POST', 'PUT', 'DELETE']) await send(FAR, method, `/${method}?x=1`);
    await send(FAR, 'COPY', '/a', ['Destination', 'http://elsewhere.example/a']);
    origin.writeStatus = 201;
    await send(FAR, 'PUT', '/new');
    await store(NEIGHBOR, '/new');
    origin.writeStatus = 403;
    await send(FAR, 'PUT', '/a');
    await cluster.wait(5_000);
    expect(purges()).toBe(0);
  });
});

describe.each([
  ['fails', (pop: number) => Object.assign(cluster.pop(pop), { diskFails: true })],
  ['hangs', (pop: number) => Object.assign(cluster.pop(pop), { databaseHangs: true })],
])('While the database of a PoP %s', (_, damage) => {
  it('the writes through it reach the others, which keep their unchanged responses', async () => {
    await start({ shield: 'off' });
    origin.isTagFixed = true;
    await store(NEIGHBOR, '/a', '/other');
    damage(FAR);
    for (const _ of POPS) {
      await send(FAR, 'PUT', '/a');
      await cluster.wait(2_000);
      expect(await read(NEIGHBOR, '/a', '/other')).toEqual([`v${origin.version}`, 'v1']);
    }
    cluster.crash(FAR);
  });

  it.each([
    ['DELETE', '/folder/', '/folder/a'],
    ['POST', '/page', '/page?_rsc=1'],
  ])('%s %s through it renews %s at the others', async (method, path, changed) => {
    await start({ shield: 'off' });
    await store(NEIGHBOR, path, changed);
    damage(FAR);
    await send(FAR, method, path);
    await cluster.wait(15_000);
    expect(await read(NEIGHBOR, changed)).toEqual(['v2']);
    cluster.crash(FAR);
  });

  it('a write through it outlasts its crash', async () => {
    await start({ shield: 'off' });
    await store(FAR, '/a');
    await cluster.wait(2_000);
    damage(FAR);
    // The store is on the same disk.
    cluster.running(FAR).store.replicas.drop = async () => undefined;
    await send(FAR, 'PUT', '/a');
    await cluster.wait(15_000);
    cluster.pop(FAR).crash();
    Object.assign(cluster.pop(FAR), { diskFails: false, databaseHangs: false });
    await cluster.add(FAR, 5_000);
    expect(await read(FAR, '/a')).toEqual(['v2']);
  });

  it('further writes wait for the next purge of the site, and then the purges end', async () => {
    await start({ shield: 'off' });
    for (const pop of [FAR, NEIGHBOR]) damage(pop);
    await send(FAR, 'DELETE', '/first/');
    await cluster.wait(15_000);
    await store(NEAR, '/second/a');
    const before = issued();
    await send(FAR, 'DELETE', '/second/');
    await cluster.wait(15_000);
    expect(issued()).toBe(before);
    await cluster.wait(300_000);
    expect(await read(NEAR, '/second/a')).toEqual(['v3']);
    expect(issued()).toBe(before + 1);
    expect(cluster.running(NEAR).store.purges.writes.isIdle).toBe(true);
    for (const pop of [FAR, NEIGHBOR]) cluster.crash(pop);
  });

  it('its beacons and its earlier writes cause no purge of the site', async () => {
    await start({ shield: 'off' });
    await store(NEIGHBOR, '/folder/a', '/other');
    await send(FAR, 'DELETE', '/folder/');
    damage(FAR);
    await send(FAR, 'POST', '/beacon');
    await cluster.wait(15_000);
    expect(await read(NEIGHBOR, '/other')).toEqual(['v1']);
    cluster.crash(FAR);
  });

  it('the reports of the others take effect there', async () => {
    await start({ shield: 'off' });
    await store(NEIGHBOR, '/a');
    cluster.running(FAR).store.replicas.catalogue.peers.holders = () => [];
    damage(NEIGHBOR);
    await send(FAR, 'PUT', '/a');
    await cluster.wait(3_000);
    expect(cluster.running(NEIGHBOR).store.replicas.usage().replicas).toBe(0);
    cluster.crash(NEIGHBOR);
  });
});

describe('Many writes', () => {
  it('to one URL are merged', async () => {
    await start();
    for (let write = 0; write < 100; write += 1) {
      await read(FAR, '/a');
      await send(FAR, 'PUT', '/a');
    }
    expect(issued()).toBeLessThan(40);
    expect(purges()).toBe(1);
  });

  it('to 500 files become visible everywhere, and spare the other files', async () => {
    await start();
    const paths = numbered(500, '/file');
    await store(NEIGHBOR, '/other', ...paths);
    await finish(Promise.all(paths.map((path) => begin(FAR, 'PUT', path))));
    await cluster.wait(2_000);
    expect(await read(NEIGHBOR, '/other', ...paths)).toEqual(['v1', ...current(paths)]);
  });

  it('to 4,000 files and as many beacons cause no purge of the site', LONG, async () => {
    await start();
    const parts = numbered(16, '/part').map((folder) => numbered(250, `${folder}/`));
    for (const paths of parts) await store(NEIGHBOR, '/other', ...paths);
    for (const paths of parts)
      await finish(
        Promise.all(paths.flatMap((path) => [begin(FAR, 'PUT', path), begin(FAR, 'POST', `/beacon${path}`)])),
      );
    await cluster.wait(20_000);
    for (const paths of parts)
      expect(await read(NEIGHBOR, '/other', ...paths)).toEqual(['v1', ...current(paths)]);
  });

  it('to folders end in one soft purge of the site, and then wait', async () => {
    await start();
    await store(NEIGHBOR, '/a199/x');
    const flood = (name: string) =>
      finish(Promise.all(numbered(200, name).map((path) => begin(FAR, 'DELETE', `${path}/`))));
    await flood('/a');
    await cluster.wait(2_000);
    expect(await read(NEIGHBOR, '/a199/x')).toEqual(current([1]));
    // The hard purges of the first folders stay beside it.
    expect(purges()).toBeLessThan(32);
    await store(NEIGHBOR, '/b199/x');
    await flood('/b');
    await cluster.wait(10_000);
    expect(issued()).toBeLessThan(40);
    await cluster.pass(5_000, cluster.pop(FAR).stop());
    expect(await read(NEIGHBOR, '/b199/x')).toEqual(current([1]));
  });
});

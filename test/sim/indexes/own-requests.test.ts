import { readFileSync } from 'node:fs';
import { parse } from 'smol-toml';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import type { ReplicationOptions } from '../../../actors/supervision/parts.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { SCANNERS } from '../../../node/http/formats/formats.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { CLIENT_HEADERS_PROTOCOL } from '../../../protocol/replication/client-headers.ts';
import { addressIn } from '../cluster/operator.ts';
import { HOST, Publisher } from './world.ts';

const NOBODY = '198.51.100.1';
const GERMAN = {
  accept: 'text/html,*/*',
  'accept-language': 'de',
  'user-agent': 'Mozilla/5.0',
  referer: 'https://search.example/?q=secret',
  'x-request-id': '7',
};

let world: Publisher;
// Virtual time would not wait for a module that is being loaded.
beforeAll(() => Promise.all(Object.values(SCANNERS).map((load) => load())));
afterEach(() => world.stop());

/** The origin responds in the client's language, without Vary. */
async function start(pops: number, site: Partial<Site> = {}, cacheControl = 'max-age=3600', audit = 0) {
  world = await Publisher.start(pops, site, {}, undefined, undefined, audit);
  world.choose = (path, headers) =>
    world.files.has(path) ? undefined : { body: headers.get('accept-language') ?? 'en', cacheControl };
}

async function read(pop: number, path: string, headers: object = GERMAN, client = 1) {
  const request = { headers: Object.entries(headers).flat(), address: addressIn(0, client) };
  const response = await world.request(pop, path, request);
  expect([...(response?.headers.values() ?? [])].join()).not.toMatch(/Mozilla|search/);
  return response?.status === 200 ? String(response.body) : response?.status;
}

/** Returns what the clients of some PoPs get in a time, at one request a second. */
async function keepReading(pops: number[], seconds: number, headers: object = GERMAN) {
  const bodies = new Set();
  for (let second = 1; second <= seconds; second++) {
    for (const pop of pops) bodies.add(await read(pop, '/a', headers, second));
    await world.pass(1);
  }
  return [...bodies];
}

async function copy(pop: number, path: string, options: Partial<ReplicationOptions> = {}): Promise<void> {
  const { edge, sites } = world.pops[pop]!.running!;
  const [site, key] = [sites.ofHost(HOST)!, (HOST + path) as ResourceKey];
  const how = { source: 'plan', pace: async () => undefined, ...options } as const;
  await Promise.all([
    edge.replication.copy(site, { key, key16: key16Of(key, site.secret) }, how),
    world.pass(2),
  ]);
}

const ownRequests = () => world.seen.filter(({ headers }) => headers.has('sec-purpose'));

function expectGermanOwnRequests(): void {
  expect(ownRequests()).not.toEqual([]);
  for (const { headers } of ownRequests()) {
    expect(Object.fromEntries(headers)).toMatchObject({
      'accept-language': 'de',
      'user-agent': 'Mozilla/5.0 Presage',
      referer: 'https://search.example/',
      'x-forwarded-for': NOBODY,
    });
    expect(headers.has('x-request-id')).toBe(false);
  }
}

describe('An own request asks as the clients do', () => {
  it('in a refresh, whichever PoP makes it', async () => {
    await start(3, {}, 'max-age=5');
    expect(await keepReading([1, 2], 20)).toEqual(['de']);
    expectGermanOwnRequests();
  });

  it('but not forever as the one stranger who has filled the cache', async () => {
    await start(2, {}, 'max-age=10');
    await read(0, '/a', { 'accept-language': 'fr' });
    expect(await keepReading([0], 15)).toEqual(['fr', 'de']);
    expectGermanOwnRequests();
  });

  it('in the copy of a picture, which is embedded by the site and not by a search engine', async () => {
    await start(1);
    await read(0, '/a');
    await copy(0, '/logo.png');
    expect(ownRequests().map(({ headers }) => headers.get('referer'))).toEqual([`http://${HOST}/`]);
  });

  it('in warming', async () => {
    await start(2);
    await keepReading([0, 1], 5);
    world.purge('/a');
    await world.pass(5);
    expectGermanOwnRequests();
  });

  it('in an audit at a PoP with other clients, after a restart of the holder', async () => {
    await start(2, { shield: 'home' }, undefined, 1);
    await read(0, '/a');
    await world.pass(5);
    world.pops[0]!.crash();
    void world.pops[0]!.start();
    await world.pass(20);
    await read(1, '/a', {});
    await world.pass(2);
    expectGermanOwnRequests();
    expect(world.seen.map(({ headers }) => headers.get('presage-purpose'))).toEqual([undefined, 'audit']);
  });

  it.each([
    ['verifies that of a peer', 0, 1],
    ['has expired', 1, 30],
  ])('of the same URL, in a copy that %s', async (_, holder, seconds) => {
    await start(2, { verify: 'two' }, 'max-age=20');
    await read(holder, '/a');
    for (const path of ['/b', '/c', '/d']) await read(1, path, { 'accept-language': 'fr' });
    await world.pass(seconds);
    await copy(1, '/a');
    const sent = ownRequests().filter(({ path }) => path === '/a');
    expect([...new Set(sent.map(({ headers }) => headers.get('accept-language')))]).toEqual(['de']);
  });

  it('in a copy at a PoP that has had no client', async () => {
    await start(3);
    await read(0, '/a');
    await copy(2, '/b');
    expectGermanOwnRequests();
  });

  it('in a prefetch, which names the page as its referrer', async () => {
    await start(2, { prefetch: true });
    world.files.set('/', { type: 'text/html', body: '<img src="/a.png">' });
    world.choose = (path, headers) =>
      path === '/'
        ? undefined
        : { body: headers.get('referer') === `http://${HOST}/` ? 'picture' : 'no hotlinks' };
    await read(0, '/');
    await world.pass(2);
    expect(ownRequests()).toMatchObject([{ path: '/a.png' }]);
    expect(await read(0, '/a.png')).toBe('picture');
  });

  it('except with a header that the site does not call harmless', async () => {
    await start(2, { rules: [{ name: 'b', path: ['/b'], harmlessHeaders: ['!accept-language'] }] });
    await read(0, '/a');
    await copy(0, '/b');
    expect(ownRequests().map(({ headers }) => headers.has('accept-language'))).toEqual([false]);
  });
});

it.each([
  [{}, {}, NOBODY],
  [{ ownAddress: '192.0.2.7' }, {}, '192.0.2.7'],
  [{ ownAddress: false }, {}, undefined],
  [{ clientAddress: false }, {}, undefined],
  [{ rules: [{ name: 'all', clientAddress: 'passed' }] }, {}, undefined],
  [{}, { isAnnounced: true }, undefined],
] as const)('With %j, a copy with %j states the address %s', async (site, options, address) => {
  await start(1, site);
  await copy(0, '/a', options);
  expect(world.seen.map(({ headers }) => headers.get('x-forwarded-for'))).toEqual([address]);
});

it.each([301, 302, 403, 404, 503])(
  'A %i for own requests harms neither clients nor peers',
  async (status) => {
    await start(2, { shield: 'home' }, undefined, 1);
    world.choose = (_, headers) =>
      headers.get('x-forwarded-for') === NOBODY
        ? { body: '', status }
        : { body: 'inside', cacheControl: 'max-age=6' };
    await copy(0, '/a');
    await keepReading([0, 1], 2);
    expect(await world.everywhere('/a')).toEqual(new Set(['hit']));
    expect(await keepReading([0, 1], 12)).toEqual(['inside']);
    for (const pop of world.pops)
      expect(pop.running!.edge.core.context.deps.cluster?.audits?.signers).toEqual([]);
  },
);

it.each([
  ['every response', true],
  ['only that to an audit', false],
])('clients get no response for an audit, if %s varies by its mark', async (_, isAlways) => {
  await start(2, { shield: 'home' }, undefined, 1);
  world.choose = (_path, headers) => {
    const body = headers.get('presage-purpose') ?? 'client';
    const varies = isAlways || body === 'audit';
    return { body, cacheControl: 'max-age=3600', headers: varies ? [['vary', 'Presage-Purpose']] : [] };
  };
  expect(await keepReading([0, 1], 5)).toEqual(['client']);
  const audited = world.pops.flatMap((pop) => pop.running!.store.audits.signers);
  expect(audited).not.toEqual([]);
  if (isAlways) expect(audited).toMatchObject([{ same: 1, different: 0 }]);
});

const PAGE = { type: 'text/html', body: '<img src="/once.png">' };
const LIVE = { cacheControl: 'max-age=1', body: '#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,\n1.ts\n' };
const IMMUTABLE = 'max-age=3600, immutable';

describe('Without permission to prefetch', () => {
  it.each([
    ['a picture that works once', '/', PAGE, '/once.png'],
    ['a segment that is being written', '/a.m3u8', LIVE, '/1.ts'],
  ])('%s is left to its client, and then copied from that PoP', async (_, path, file, part) => {
    await start(2, { prefetch: undefined, shield: 'home' });
    world.files.set(path, file);
    for (const [pop, next] of [
      [0, path],
      [0, part],
      [1, path],
    ] as const) {
      await read(pop, next);
      await world.pass(2);
    }
    expect(await world.get(1, part)).toBe('hit');
    expect(ownRequests()).toEqual([]);
  });
});

it('No segment is guessed from the numbers of earlier ones', async () => {
  await start(2, { prefetch: true });
  for (const number of [1, 2, 3, 4]) await read(0, `/part${number}.mp4`);
  await world.pass(2);
  expect(ownRequests()).toEqual([]);
});

describe("The manual's table of own requests", () => {
  const serve = (path: string, file: { body: string; cacheControl?: string }) => {
    world.files.set(path, file);
    return read(0, path);
  };
  /** What causes each kind of request. */
  const CAUSES: Record<string, () => Promise<unknown>> = {
    refresh: () => serve('/a', { body: 'a', cacheControl: 'max-age=5' }).then(() => keepReading([0], 10)),
    warming: () => keepReading([0], 5).then(() => world.purge('/a')),
    replica: () => copy(0, '/a'),
    async 'removed file'() {
      await serve('/a.js', { body: 'a', cacheControl: 'max-age=1, immutable' });
      world.files.set('/a.js', { body: '', status: 404 });
      world.purge('/a.js', true);
      await world.pass(2);
      await read(1, '/a.js');
    },
    'common variant': () => read(0, '/a', { 'x-theme': 'dark' }),
    audit: () => keepReading([0, 1], 1),
    prefetch: () => serve('/', PAGE),
    'live playlist': () =>
      serve('/a.m3u8', { ...LIVE, body: LIVE.body.replace('1.ts', '//other.example/1.ts') }),
    'lazy script': () =>
      serve('/a.0123abcd.js', { body: 'import("./b.4567abcd.js")', cacheControl: IMMUTABLE }),
    index: () => world.pass(60),
  };
  /** These need hundreds of hits, several addresses, an old store or an operator. The tests of their features cause them. */
  const OTHERS = ['control', 'shadow', 'outsider', 'confirmation', 'hint', 'named file', 'rehearsal'];
  const manual = readFileSync(new URL('../../../docs/reference/origin-traffic.md', import.meta.url), 'utf8');
  const rows = [
    ...manual
      .slice(manual.indexOf('| request | for |'))
      .split('\n\n')[0]!
      .matchAll(/^\| \[(.+?)\].*?\|.*?\| (.*?) \|(.*)\|$/gm),
  ].map(([, name = '', needs = '', off = '']) => ({ name, needs, off }));
  const siteKeyIn = (cell: string) => /`(\w+ = .*?)`/.exec(cell)?.[1];

  async function isSent(name: string, toml = ''): Promise<boolean> {
    // A parent that keeps the file would revalidate it with the client's own request.
    const shield = name === 'removed file' ? 'off' : 'home';
    const kept = name === 'lazy script' && { keepRemoved: '1d' };
    const written = readSite({ id: 'a', hosts: [HOST], origin: 'http://o', shield, ...kept, ...parse(toml) });
    const { id: _id, origin: _origin, secret: _secret, accessKeys: _keys, ...site } = written;
    await start(2, { prefetch: undefined, ...site }, undefined, Number(name === 'audit'));
    await CAUSES[name]!();
    await world.pass(5);
    world.stop();
    return ownRequests().length > 0;
  }

  it.each(Object.keys(CAUSES))('tells when a %s is requested', async (name) => {
    expect(rows.map((row) => row.name).sort()).toEqual([...Object.keys(CAUSES), ...OTHERS].sort());
    const { needs, off } = rows.find((row) => row.name === name)!;
    const preset = needs.endsWith('or a preset') ? 'preset = "static"\n' : '';
    expect(await isSent(name), 'by default').toBe(needs === 'nothing');
    for (const toml of [siteKeyIn(needs), preset])
      if (toml) expect(await isSent(name, toml), toml).toBe(true);
    if (siteKeyIn(off)) expect(await isSent(name, preset + siteKeyIn(off)), off).toBe(false);
  });
});

it('A PoP tells the headers of its clients only to the PoPs that the site allows', async () => {
  await start(3, { allow: ['pop-0', 'pop-1'] });
  await read(0, '/a');
  const replies = [1, 2].map((pop) =>
    world.pops[pop]!.running!.streams.call(world.pops[0]!.id, CLIENT_HEADERS_PROTOCOL, HOST, {
      deadlineMs: 1_000,
    }),
  );
  await world.pass(1);
  expect(await Promise.all(replies)).toEqual([expect.stringContaining('Mozilla'), undefined]);
});

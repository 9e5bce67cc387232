import { describe, expect, it, onTestFinished } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { http } from '../../e2e/daemon.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { type ServedFile, serveFile } from '../../support/served-file.ts';
import { startOrigin } from './origin.ts';

const [OFFICE, NEIGHBOR, STRANGER, OUTSIDER] = ['192.0.2.1', '192.0.2.2', '203.0.113.9', '198.51.100.1'];
const [MIB, HOUR] = [1 << 20, 3_600_000];
const MODEL = `/team/model/resolve/${'c0'.repeat(20)}/weights.bin`;

async function serve(file: ServedFile, settings: object = { preset: 'static' }, threads = 0) {
  const origin = await startOrigin((request, response) => serveFile(file, request, response));
  const {
    accessKeys: _,
    secret: __,
    ...site
  } = readSite({ id: 'www', hosts: ['*'], origin: origin.url, ...settings });
  const under = await startEdge({
    origin: origin.url,
    site,
    threads,
    options: { trusted: ['127.0.0.1/32'] },
  });
  onTestFinished(async () => {
    await under.close();
    await origin.close();
  });
  const get = async (address: string, path = '/a.zip', headers = {}) => {
    const response = await http({
      url: under.url + path,
      headers: { 'x-forwarded-for': address, ...headers },
    });
    await under.edge.fills.written();
    return response;
  };
  const asked = () =>
    origin.seen.map(({ headers }) => `${headers['x-forwarded-for']}${headers['if-none-match'] ? ' if' : ''}`);
  const fail = () => {
    origin.handler = (_, response) => void response.writeHead(503).end();
  };
  return { origin, under, get, asked, fail };
}

const crowd = Array.from({ length: 30 }, (_, at) => `203.0.${at}.1`);

describe('A preset in front of an allow list', () => {
  it.each([
    ['static', '/a.zip', 403, 10, 0],
    ['static', '/a.zip', 403, 10, 2],
    ['static', '/a.zip', 404, 10, 0],
    ['static', '/a.zip', 302, 9 * MIB, 0],
    ['static', '/assets/app-1.js', 404, 10, 0],
    ['maven', '/a/1/a-1.jar', 401, 10, 0],
    ['apt', '/dists/stable/InRelease', 403, 10, 0],
    ['vod', '/film/1.ts', 403, MIB, 2],
    ['huggingface', MODEL, 403, 10, 2],
    ['huggingface', MODEL, 403, 9 * MIB, 0],
  ])(
    '%s gives %s only to the office, and %d to others (%d bytes, %d threads)',
    async (preset, path, refusal, size, threads) => {
      const { get } = await serve(
        { body: Buffer.alloc(size), allowed: [OFFICE], refusal },
        { preset },
        threads,
      );
      for (const address of [OFFICE, OFFICE, STRANGER, OFFICE, NEIGHBOR, NEIGHBOR, OFFICE])
        for (const headers of [{}, { cookie: 'a=1' }, { range: 'bytes=0-3' }]) {
          const { status } = await get(address, path, headers);
          expect(status < 300 ? 200 : status, address).toBe(address === OFFICE ? 200 : refusal);
        }
    },
  );

  it.each([
    ['user-agent', 'Updater/7f3a', STRANGER],
    ['user-agent', 'Updater/7f3a', OFFICE],
    ['referer', 'https://intranet.test/', STRANGER],
  ])('gives a file only to the %s %s, and not to %s', async (name, value, address) => {
    const { get } = await serve({ body: 'a', admitted: [name, value] });
    for (const path of ['/a.zip', '/a.js', '/a.zip', '/a.js']) {
      expect((await get(OFFICE, path, { [name]: value })).status).toBe(200);
      expect((await get(address, path)).status).toBe(403);
    }
  });

  it.each([
    ['static', '/a.zip', []],
    ['huggingface', MODEL, [['cache-control', 'public, max-age=2592000, immutable, stale-if-error=86400']]],
  ])('%s confirms without a body what 0.9.0 has opened to all', async (preset, path, written) => {
    for (const allowed of [[OFFICE], undefined]) {
      const { get, asked, under } = await serve({ body: 'a', ...(allowed && { allowed }) }, { preset });
      await get(OFFICE, path);
      for (const [key16, [replica]] of under.index.replicas) {
        const headers = replica!.headers.filter(([name]) => name !== 'x-presage-cached-for');
        const old = { ...replica!, headers: [...headers, ['x-presage-cached-for', '*'], ...written] };
        under.index.replicas.set(key16, [old as never]);
      }
      for (const address of [STRANGER, NEIGHBOR])
        expect((await get(address, path)).status).toBe(allowed ? 403 : 200);
      if (!allowed) expect(asked()).toEqual([OFFICE, `${OUTSIDER} if`]);
    }
  });

  it('knows an insider by its User-Agent also if the origin gets no address', async () => {
    const { get } = await serve(
      { body: 'a', admitted: ['user-agent', 'Corp/1'] },
      { preset: 'static', clientAddress: false },
    );
    for (const agent of ['Corp/1', 'Mozilla/5.0 (X11)', 'Corp/1', 'curl/8'])
      expect((await get(OFFICE, '/a.zip', { 'user-agent': agent })).status).toBe(
        agent === 'Corp/1' ? 200 : 403,
      );
  });

  it('pauses confirmations ahead after a refusal', async () => {
    const { get, asked } = await serve({ body: 'a', allowed: [OFFICE] });
    await get(OFFICE, '/1.js');
    await expect.poll(asked).toEqual([OFFICE, `${OUTSIDER} if`]);
    expect((await get(STRANGER, '/1.js')).status).toBe(403);
    const before = asked().length;
    for (const path of ['/2.js', '/3.js', '/2.js']) await get(OFFICE, path);
    expect(asked().slice(before)).toEqual([OFFICE, OFFICE]);
  });

  it.each([10, 2 * MIB, 9 * MIB])('refuses strangers that join the download of %d bytes', async (size) => {
    const held = Promise.withResolvers<void>();
    const { get, origin } = await serve({ body: Buffer.alloc(size), allowed: [OFFICE], held: held.promise });
    const first = get(OFFICE);
    await expect.poll(() => origin.seen.length).toBe(1);
    const others = crowd.map((address) => get(address));
    if (size > MIB) await expect.poll(() => origin.seen.length).toBeGreaterThan(crowd.length);
    held.resolve();
    expect((await first).status).toBe(200);
    expect(new Set((await Promise.all(others)).map(({ status }) => status))).toEqual(new Set([403]));
  });

  it('ends the hits of strangers after one lifetime, although the office keeps revalidating', async () => {
    const file: ServedFile = { body: 'a' };
    const { get, under } = await serve(file);
    for (const address of [OFFICE, STRANGER]) expect((await get(address)).status).toBe(200);
    file.allowed = [OFFICE];
    under.demand.push(HOUR);
    expect((await get(OFFICE)).status).toBe(200);
    expect((await get(STRANGER)).status).toBe(403);
  });

  it('serves an expired index in an outage only if an outsider has got it', async () => {
    const path = '/dists/stable/InRelease';
    for (const [allowed, status] of [
      [[OFFICE, NEIGHBOR], 503],
      [undefined, 200],
    ] as const) {
      const { get, asked, fail, under } = await serve(
        { body: 'a', ...(allowed && { allowed }) },
        { preset: 'apt' },
      );
      for (const address of [OFFICE, NEIGHBOR]) await get(address, path);
      await expect.poll(asked).toContain(`${OUTSIDER} if`);
      await expect
        .poll(() => [...under.index.replicas.keys()].some((key) => under.edge.fills.has(key)))
        .toBe(false);
      await get(OFFICE, path);
      fail();
      expect((await get(STRANGER, path)).status).toBe(status);
    }
  });

  it('shares with everyone under `ownAddress`', async () => {
    const { get } = await serve({ body: 'a', allowed: [OFFICE] }, { preset: 'static', ownAddress: OFFICE });
    for (const address of [OFFICE, STRANGER]) expect((await get(address)).status).toBe(200);
  });
});

describe('A preset in front of a public origin', () => {
  it('confirms the file of a browser as a browser', async () => {
    const { get, origin } = await serve({ body: 'a', admitted: ['user-agent', 'Mozilla'] });
    for (const address of [OFFICE, ...crowd])
      await get(address, '/a.zip', { 'user-agent': 'Mozilla/5.0 (X11) Corp/1' });
    expect(origin.seen.map(({ headers }) => headers['user-agent'])).toEqual([
      'Mozilla/5.0 (X11) Corp/1',
      'Mozilla/5.0 Presage',
    ]);
  });

  it('confirms a part of a page before its second visitor', async () => {
    const { get, asked } = await serve({ body: 'a' });
    await get(OFFICE, '/a.js');
    await expect.poll(asked).toEqual([OFFICE, `${OUTSIDER} if`]);
    await get(STRANGER, '/a.js');
    expect(asked()).toHaveLength(2);
  });

  it('shares a model with clients that have a token, and tells no other cache that it is public', async () => {
    const { get, asked } = await serve({ body: 'a' }, { preset: 'huggingface' });
    for (const address of [OFFICE, STRANGER, NEIGHBOR]) {
      const { text, headers } = await get(address, MODEL, { authorization: `Bearer ${address}` });
      expect([text, headers['cache-control'] ?? '']).toEqual(['a', expect.not.stringContaining('public')]);
    }
    expect(asked()).toEqual([OFFICE, `${OUTSIDER} if`]);
  });

  it('asks the origin once for one address, and once more for all others', async () => {
    const { get, asked } = await serve({ body: 'a' });
    for (const _ of [1, 2, 3]) await get(OFFICE);
    expect(asked()).toEqual([OFFICE]);
    for (const address of crowd) {
      const { text, headers } = await get(address);
      expect([text, Object.keys(headers).filter((name) => name.includes('presage'))]).toEqual(['a', []]);
    }
    expect(asked()).toEqual([OFFICE, `${OUTSIDER} if`]);
  });

  it.each([10, 2 * MIB, 9 * MIB])(
    'costs one body and one confirmation for a crowd and %d bytes',
    async (size) => {
      const held = Promise.withResolvers<void>();
      const { get, asked } = await serve({ body: Buffer.alloc(size), held: held.promise });
      const first = get(OFFICE);
      await expect.poll(asked).toHaveLength(1);
      const others = crowd.map((address) => get(address));
      if (size > MIB) await expect.poll(asked).toHaveLength(2);
      held.resolve();
      for (const { text } of await Promise.all([first, ...others])) expect(text).toHaveLength(size);
      await get(STRANGER);
      expect(asked()).toEqual([OFFICE, `${OUTSIDER} if`]);
    },
  );

  it.each([
    ['the origin states a lifetime', { 'cache-control': 'max-age=60' }, {}],
    ['the origin gets no address', {}, { clientAddress: false }],
    ['the operator has given the lifetime', {}, { lifetime: '1h' }],
  ])('needs no confirmation if %s', async (_, headers, settings) => {
    const { get, asked } = await serve({ body: 'a', headers }, { preset: 'static', ...settings });
    for (const address of [OFFICE, STRANGER]) await get(address);
    expect(asked()).toHaveLength(1);
  });
});

describe('A preset and unknown headers', () => {
  it('shares with all clients of a constant header once that has brought the same body', async () => {
    const { get, asked } = await serve({ body: 'a' });
    for (const address of [OFFICE, STRANGER]) await get(address);
    for (const address of crowd) await get(address, '/a.zip', { 'x-requested-with': 'XMLHttpRequest' });
    expect(asked().length).toBeLessThan(5);
  });

  it('gives a client with an API key its own response', async () => {
    const { get, origin } = await serve({ body: '' });
    origin.handler = ({ headers }, response) => void response.end(headers['x-key'] ?? 'guest');
    for (const key of [undefined, 'a', 'b', 'c', undefined, 'a'])
      expect((await get(OFFICE, '/a.zip', key ? { 'x-key': key } : {})).text).toBe(key ?? 'guest');
  });

  it.each([true, false])(
    'shares after equal bodies, but only for that header (a guest first: %s)',
    async (isFirst) => {
      const { get, origin } = await serve({ body: '' });
      origin.handler = ({ headers }, response) => void response.end(headers['x-key'] ?? 'guest');
      if (isFirst) await get(OFFICE);
      let device = 0;
      const statusOf = async (headers: object) =>
        (await get(OFFICE, '/a.zip', headers)).headers['cache-status'];
      await expect.poll(() => statusOf({ 'x-device': `${device++}` })).toContain('; hit');
      expect([device <= 4, (await get(OFFICE, '/a.zip', { 'x-key': 'a' })).text]).toEqual([true, 'a']);
      expect(await statusOf({ 'x-requested-with': 'com.example.app' })).toContain('; hit');
      expect(await statusOf({ 'x-requested-with': 'XMLHttpRequest' })).not.toContain('; hit');
    },
  );
});

describe('A preset and links', () => {
  const TOKEN = 'kX3pQ9zLm2Vb7RtY5wNc8A';
  const soon = Math.floor(Date.now() / 1000) + 600;
  it.each([
    ['static', `/dl/contract.pdf?st=${TOKEN}&e=1799999999`, 410],
    ['static', `/dl/${TOKEN}/contract.pdf`, 410],
    ['static', `/photo.jpg?st=${TOKEN}&e=1799999999`, 410],
    ['wordpress', `/wp-content/uploads/${TOKEN}.zip`, 410],
    ['vod', `/${TOKEN}/${soon}/1.ts`, 410],
    ['apt', `/pool/a.deb?e=${soon}`, 410],
    ['static', '/contract.pdf?c=a8Kq', 410],
    ['static', '/contract.pdf?v=2&id=house', 410],
    ['static', '/photo.jpg?share=a8Kq', 410],
    ['static', '/photo.jpg?id=a8Kq', 410],
    ['static', '/app.js?id=a8Kq', 200],
    ['static', '/font.eot?', 200],
    ['wordpress', '/wp-content/uploads/clip.mp4?_=1', 200],
    ['wordpress', '/?product=hoodie&gad_source=1', 200],
    ['wordpress', '/?p=12&code=a8Kq', 410],
    ['huggingface', `${MODEL}?Expires=${soon}&Signature=${TOKEN}&Key-Pair-Id=1`, 410],
    ['huggingface', `${MODEL}?c=a8Kq`, 410],
    ['huggingface', `${MODEL}?download=true`, 200],
    ['static', '/manual.pdf?v=2&utm_source=mail', 200],
    ['wordpress', '/?p=12&paged=2', 200],
    ['hls', '/1.mp4?_HLS_msn=4', 200],
    ['static', `/assets/hero-${TOKEN}.jpg`, 200],
    ['static', `/_next/static/${TOKEN}/_ssgManifest.js`, 200],
    ['static', '/font.woff2?dd67030699838ea613ee6dbda90effa6', 200],
    ['wordpress', '/wp-content/themes/a/logo.png?ver=1699999999', 200],
    ['wordpress', '/product/rtx-4090-24gb-gddr6x-oc/', 200],
    ['vod', '/1699999999/3f2b8c1e-9d4a-4b7e-8a6f-2c5d9e1b7a30/1.ts', 200],
    ['pypi', '/packages/ab/cd/3f2b8c1e9d4a4b7e8a6f2c5d9e1b7a30/a-1.whl', 200],
  ])('%s answers %s with %d once the origin has ended it', async (preset, path, status) => {
    const file: ServedFile = { body: 'a', refusal: 410 };
    const { get, fail } = await serve(file, { preset });
    expect((await get(OFFICE, path)).status).toBe(200);
    file.allowed = [];
    expect((await get(OFFICE, path)).status).toBe(status);
    fail();
    expect((await get(OFFICE, path)).status).toBe(status === 200 ? 200 : 503);
  });

  it.each([
    [`/a/1/a-1.jar?token=${TOKEN}`, 503],
    ['/a/1/a-1.jar?c=a8Kq', 503],
    ['/org/log4j-slf4j2-impl/2.20.0/a.jar', 200],
    ['/a/1/a-1.jar', 200],
  ])('maven answers %s with %d in an outage, after the lifetime of the origin', async (path, status) => {
    const file = { body: 'a', headers: { 'cache-control': 'max-age=1' } };
    const { get, fail, under } = await serve(file, { preset: 'maven' });
    await get(OFFICE, path);
    under.demand.push(2_000);
    fail();
    expect((await get(OFFICE, path)).status).toBe(status);
  });

  it('does not open an expired short link in an outage', async () => {
    const { get, fail, under } = await serve({ body: 'a', headers: { 'cache-control': 'max-age=1' } });
    await get(OFFICE, '/s/a1');
    under.demand.push(2_000);
    fail();
    expect((await get(OFFICE, '/s/a1')).status).toBe(503);
  });
});

describe('A preset and new files', () => {
  it('keeps a file only for as long as it has been unchanged', async () => {
    const file: ServedFile = { body: 'part', modifiedAt: Date.now() - 10_000 };
    const { get, under } = await serve(file);
    await get(OFFICE);
    file.body = 'part and rest';
    expect((await get(OFFICE)).text).toBe('part');
    under.demand.push(60_000);
    expect((await get(OFFICE)).text).toBe('part and rest');
  });
});

describe('The preset wordpress', () => {
  it.each([
    ['plugin_session=1', 'member'],
    ['_ga=1; woocommerce_items_in_cart=1', 'member'],
    ['sbjs_first=1; tk_ai=1; cookieyes-consent=1; cmplz_marketing=allow; _ga=1', 'guest'],
  ])('gives a client with %s the page of a %s', async (cookie, page) => {
    const { get, origin } = await serve({ body: '' }, { preset: 'wordpress' });
    origin.handler = ({ headers }, response) => void response.end(headers.cookie ? 'member' : 'guest');
    await get(OFFICE, '/');
    expect((await get(OFFICE, '/', { cookie })).text).toBe(page);
  });
});

describe('Revalidation', () => {
  const headers = { 'cache-control': 'max-age=10' };

  it('notices a rollback at an origin that only compares dates, and spares the body of an unchanged file', async () => {
    const file: ServedFile = { body: 'new', etag: false, modifiedAt: Date.UTC(2024, 0), headers };
    const { get, under, origin } = await serve(file, {});
    await get(OFFICE);
    under.demand.push(20_000);
    expect((await get(OFFICE)).text).toBe('new');
    expect(origin.seen.map(({ method }) => method)).toEqual(['GET', 'GET', 'HEAD']);
    Object.assign(file, { body: 'old', modifiedAt: Date.UTC(2023, 0) });
    under.demand.push(20_000);
    expect((await get(OFFICE)).text).toBe('old');
  });

  it.each([3, 9 * MIB])(
    'fetches %d bytes again that are from the second of their last change',
    async (size) => {
      const modifiedAt = Date.now();
      const at = (ms: number) => ({ ...headers, date: new Date(ms).toUTCString() });
      const file: ServedFile = { body: Buffer.alloc(size, 'a'), modifiedAt, headers: at(modifiedAt) };
      const { get, under } = await serve(file, {});
      await get(OFFICE);
      Object.assign(file, { body: Buffer.alloc(size, 'b'), headers: at(modifiedAt + 20_000) });
      under.demand.push(20_000);
      for (const _ of [1, 2]) expect((await get(OFFICE)).text.includes('a')).toBe(false);
    },
  );
});

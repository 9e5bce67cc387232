import { afterEach, describe, expect, it } from 'vitest';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

const BROWSER = { accept: 'image/avif,image/webp,*/*;q=0.8', 'accept-language': 'de' };
const CHROMIUM = {
  page: { accept: 'text/html,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8' },
  picture: { accept: 'image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8' },
};
const FIREFOX = {
  page: { accept: 'text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8' },
  picture: { accept: 'image/avif,image/webp,image/png,image/svg+xml,image/*;q=0.8,*/*;q=0.5' },
};

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let ordered: Part[];

/** Serves the pages `/N`, which contain `markup(N)`, and images with `vary`. */
async function begin(markup: (page: string) => string, vary: string) {
  ordered = [];
  origin = await startOrigin(({ url = '' }, response) => {
    const page = /^\/(\d+)$/.exec(url)?.[1];
    const fields = page ? { 'content-type': 'text/html' } : { vary };
    response.writeHead(200, { 'cache-control': 'max-age=60', ...fields });
    response.end(page ? markup(page) : 'image');
  });
  under = await startEdge({
    origin: origin.url,
    site: { prefetch: true },
    deps: { prefetch: (parts) => void ordered.push(...parts) },
  });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

async function get(path: string, headers: Record<string, string> = BROWSER): Promise<string> {
  const observed = under.observations.length;
  const response = await http({ url: under.url + path, headers: { host: 'www.example', ...headers } });
  await expect.poll(() => under.observations.length, { interval: 5 }).toBeGreaterThan(observed);
  return String(response.headers['cache-status']);
}

/** Loads a page and prefetches its images. Returns their paths. */
async function visit(page: number, headers?: Record<string, string>): Promise<string[]> {
  const scans = () => under.metrics.counts.get('scans_total html scanned') ?? 0;
  const before = scans();
  await get(`/${page}`, headers);
  await expect.poll(scans, { interval: 5 }).toBeGreaterThan(before);
  const images = ordered.splice(0);
  for (const part of images)
    await under.edge.replication.copy(under.site, part, {
      source: 'plan',
      pace: async () => undefined,
      fields: part.fields,
      clientHeaders: part.clientHeaders,
    });
  return images.map(({ key }) => key.replace('www.example', ''));
}

describe('Prefetching', () => {
  const responsive = (page: string) => {
    const sizes = [640, 750, 828, 1080, 1200, 1920, 3840].map((w) => `/image?n=${page}&w=${w} ${w}w`);
    return `<img sizes="100vw" srcset="${sizes.join(', ')}" src="/image?n=${page}&w=3840">`;
  };

  it('fetches only the size of an image that browsers choose, with their Accept', async () => {
    await begin(responsive, 'Accept');
    expect(await visit(1)).toEqual([]);
    await get('/image?n=1&w=1920');
    expect(await visit(2)).toEqual(['/image?n=2&w=1920']);
    expect(await get('/image?n=2&w=1920')).toContain('; hit');
  });

  it('goes on after a client has requested similar files that do not exist', async () => {
    await begin((page) => `<img src="/${page}.png">`, 'Accept-Encoding');
    const { handler } = origin;
    origin.handler = (_request, response) =>
      void response.writeHead(404, { 'cache-control': 'no-store' }).end();
    for (const name of ['a', 'b', 'c']) await get(`/missing-${name}.png`);
    origin.handler = handler;
    expect(await visit(1)).toEqual(['/1.png']);
  });

  it('stops fetching a size that browsers no longer choose', async () => {
    await begin(responsive, 'Accept');
    await visit(0);
    await get('/image?n=0&w=640');
    for (let page = 1; page <= 8; page += 1) expect(await visit(page)).toHaveLength(1);
    expect(await visit(9)).toEqual([]);
  });

  it.each([
    ['Accept', '/a/'],
    ['Accept', '/another-folder/'],
    ['Accept-Language', '/a/'],
    ['Accept, X-Absent', '/a/'],
  ])('selects the variant of most clients for Vary: %s in %s', async (vary, folder) => {
    await begin((page) => `<img src="${folder}${page}.png">`, vary);
    for (const name of ['one', 'two']) await get(`/a/${name}.png`);
    await get('/a/three.png', { accept: '*/*', 'accept-language': 'en' });
    await visit(1);
    expect(await get(`${folder}1.png`)).toContain('; hit');
  });

  it.each(['.png', ''])('fetches the first picture "1%s" as Chromium will', async (extension) => {
    await begin((page) => `<img src="/a/${page}${extension}">`, 'Accept');
    await visit(1, CHROMIUM.page);
    expect(await get(`/a/1${extension}`, CHROMIUM.picture)).toContain('; hit');
  });

  it.each(['.png', ''])(
    'fetches no picture "1%s" until a browser has shown its Accept for one',
    async (extension) => {
      await begin(
        (page) => `<script defer src=/${page}.js></script><img src="/a/${page}${extension}">`,
        'Accept',
      );
      expect(await visit(1, FIREFOX.page)).toEqual(['/1.js']);
      await get('/logo.gif', FIREFOX.picture);
      await get('/2.js');
      expect(await visit(2, FIREFOX.page)).toEqual([`/a/2${extension}`]);
      expect(await get(`/a/2${extension}`, FIREFOX.picture)).toContain('; hit');
    },
  );

  it.each([
    ['a page', '/1', CHROMIUM.page, CHROMIUM.picture],
    ['another type of picture', '/logo.gif', FIREFOX.picture, FIREFOX.picture],
  ])('replicates a picture for browsers that have only requested %s', async (_, path, first, later) => {
    await begin(() => '', 'Accept');
    await get(path, first);
    const key = 'www.example/a/1.png' as ResourceKey;
    const name = { key, key16: key16Of(key, under.site.secret) };
    await under.edge.replication.copy(under.site, name, { source: 'plan', pace: async () => undefined });
    expect(await get('/a/1.png', later)).toContain('; hit');
  });

  it('fetches nothing if clients select their variant with a cookie', async () => {
    await begin((page) => `<img src="/${page}.png">`, 'Cookie');
    await get('/first.png', { ...BROWSER, cookie: 'session=1' });
    expect(await visit(1)).toEqual([]);
    for (const name of ['guest', 'other-guest']) await get(`/${name}.png`, {});
    expect(await visit(2)).toEqual(['/2.png']);
  });
});

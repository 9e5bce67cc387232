import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
beforeAll(async () => {
  origin = await startOrigin(() => undefined);
  const own = [{ path: ['/own/*'], lifetime: '1d' }];
  const { preset, rules } = readSite({
    id: 'www',
    hosts: ['*'],
    origin: origin.url,
    preset: 'static',
    rules: own,
  });
  under = await startEdge({
    origin: origin.url,
    site: { ...(preset && { preset }), ...(rules && { rules }) },
  });
});
afterAll(async () => {
  await under.close();
  await origin.close();
});

const get = (path: string, headers = {}) => http({ url: under.url + path, headers });

describe('The preset static', () => {
  it.each([
    ['/1.2/app.js', 'text/javascript', 3_600],
    ['/1.2/missing.js?v=a.html', 'text/html; charset=utf-8', 60],
    ['/own/missing.css', 'text/html', 60],
    ['/own/1.2/page?a.js', 'text/html', 86_400],
    ['/own/page.php', 'text/html', 86_400],
  ])('keeps %s with the type %s for %d s', async (path, type, seconds) => {
    origin.handler = (_, response) => void response.writeHead(200, { 'content-type': type }).end('a');
    await get(path);
    const lifetime = async () => {
      const { headers } = await get(path);
      return Number(/ttl=(\d+)/.exec(String(headers['cache-status']))?.[1]) + Number(headers.age);
    };
    await expect.poll(lifetime, { interval: 5 }).toBe(seconds);
  });

  it.each([
    ['/9.4/repomd.xml', '.asc'],
    ['/latest.zip', '.sha256'],
    ['/daily.iso', '.zsync'],
    ['/Setup.exe', '.blockmap'],
    ['/bin/tool', '.sig'],
    ['/data.json', '.br'],
  ])('serves %s and its sidecar %s from one publication, in either order', async (file, ending) => {
    let version = 0;
    origin.handler = (_, response) =>
      void response.writeHead(200, { etag: `"${version}"` }).end(`${version}`);
    const paths = [file + ending, file];
    for (version = 1; version <= 3; version += 1)
      for (const path of paths.reverse()) expect((await get(path)).text).toBe(`${version}`);
  });

  it.each([
    [404, 'text/plain'],
    [200, 'text/html'],
  ])('keeps the lifetime of a file whose checksum gets %d with %s', async (status, type) => {
    origin.handler = ({ url = '' }, response) =>
      void (url.endsWith('.zip') ? response : response.writeHead(status, { 'content-type': type })).end('a');
    for (const ending of ['', '.md5']) await get(`/${status}.zip${ending}`);
    await expect.poll(async () => (await get(`/${status}.zip`)).headers['cache-status']).toContain('; hit');
  });

  it('gives users their own page after an anonymous client, whatever their cookie is called', async () => {
    origin.handler = ({ headers }, response) => void response.end(headers.cookie ?? 'guest');
    expect((await get('/account')).text).toBe('guest');
    expect((await get('/account', { cookie: 'who=ann' })).text).toBe('who=ann');
    expect((await get('/account', { cookie: '_ga=1' })).text).toBe('guest');
  });
});

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { resolvedKey } from '../../../../node/http/fills/requests.ts';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import { underRules } from '../../../../node/http/proxy/origin-request.ts';
import type { Fields } from '../../../../node/http/semantics/fields.ts';
import type { ResourceKey } from '../../../../protocol/core/ids.ts';
import { realClock } from '../../../support/edge-under-test.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';
import { Stage } from '../../../system/real/stage.ts';

describe('The origin of a folder', () => {
  const stage = new Stage();
  const client = createOrigin({}, { clock: realClock, log: silentLog, metrics: new CountingMetrics() });
  let origin = '';
  let respond: (response: ServerResponse, request: IncomingMessage) => void;

  beforeAll(async () => {
    origin = `http://127.0.0.1:${await stage.listen(createServer((request, response) => respond(response, request)))}`;
  });
  afterAll(() => client.close().then(() => stage.close()));

  const json = (response: ServerResponse) => response.setHeader('content-type', 'application/json');
  /** `ORIGIN` stands for the server in all texts. */
  const filled = (one: string) => one.replaceAll('ORIGIN', origin);

  async function fetch(path: string, base: string, keys: object, method = 'GET', headers: Fields = []) {
    const folders = [
      { path: '/other/', origin, preset: 's3' },
      { path: '/pypi/', origin: origin + base, ...JSON.parse(filled(JSON.stringify(keys))) },
    ];
    const site = {
      ...readSite({ id: 'a', hosts: ['m.test'], folders }),
      secret: new Uint8Array(32),
      accessKeys: [],
    };
    const resolved = resolvedKey(site, { key: `m.test${path}` as ResourceKey });
    const hints: Fields[] = [];
    const interim = (_: number, fields: Fields) => void hints.push(fields);
    const response = await client.fetch({ ...underRules(resolved, path, headers), method, interim });
    const body = (await text(response.body)).replaceAll(origin, 'ORIGIN');
    return { fields: Object.fromEntries(response.headers), body, hints };
  }

  it.each([
    ['', '/simple/a/', '/pypi/simple/a/'],
    ['', '/pypi/a/json', '/pypi/pypi/a/json'],
    ['', '/other/a', '/pypi/other/a'],
    ['', 'b/', 'b/'],
    ['', '../../../other/a', '/pypi/other/a'],
    ['', 'ORIGIN/a?b', 'http://m.test/pypi/a?b'],
    ['', 'http://m.test/a', 'http://m.test/pypi/a'],
    ['', 'http://m.test/pypi/a', 'http://m.test/pypi/pypi/a'],
    ['', 'https://elsewhere.test/a', 'https://elsewhere.test/a'],
    ['/base/', '/base/a', '/pypi/a'],
    ['/base/', '/other/a', 'ORIGIN/other/a'],
    ['/base/', '../../other/a', 'ORIGIN/other/a'],
  ])('with the base %j redirects to %s, and the client to %s', async (base, sent, expected) => {
    respond = (response) => response.writeHead(301, { location: filled(sent) }).end();
    expect((await fetch('/pypi/simple/a', base, {})).fields.location).toBe(filled(expected));
  });

  it('has its index pages and cookies in its own folder', async () => {
    respond = (response, { url }) =>
      response.writeHead(200, { 'content-location': url, 'set-cookie': 'a=1; Path=/' }).end(url);
    expect(await fetch('/pypi/docs/', '/bucket', { preset: 's3' })).toMatchObject({
      body: '/bucket/docs/index.html',
      fields: { 'content-location': '/pypi/docs/', 'set-cookie': 'a=1; Path=/pypi/' },
    });
  });

  it('keeps the path of a __Host- cookie, which browsers refuse with any other', async () => {
    respond = (response) => response.setHeader('set-cookie', '__Host-a=1; Secure; Path=/').end();
    expect((await fetch('/pypi/a', '', {})).fields['set-cookie']).toBe('__Host-a=1; Secure; Path=/');
  });

  it('has the links of its early hints in the folder', async () => {
    respond = (response) => response.writeEarlyHints({ link: '</a.css>; rel=preload' }, () => response.end());
    expect((await fetch('/pypi/a', '', {})).hints).toEqual([[['link', '</pypi/a.css>; rel=preload']]]);
  });

  it('gets a Destination without the folder, and none in another folder', async () => {
    respond = (response, { headers }) => response.end(headers.destination);
    const move = (to: string) => fetch('/pypi/a', '', {}, 'MOVE', [['destination', to]]);
    expect((await move('/pypi/b')).body).toBe('/b');
    await expect(move('/other/b')).rejects.toThrow('another origin');
  });

  it.each([
    ['', '/packages/a.whl#sha256=1', '/pypi/packages/a.whl#sha256=1'],
    ['', 'ORIGIN/packages/a.whl', '/pypi/packages/a.whl'],
    ['', 'http://m.test/packages/a.whl', '/pypi/packages/a.whl'],
    ['', '../../packages/a.whl', '../../packages/a.whl'],
    ['', '../../../packages/a.whl', '/pypi/packages/a.whl'],
    ['', 'https://files.test/a.whl', '/pypi/_files/files.test/a.whl'],
    ['', 'https://elsewhere.test/a.whl', 'https://elsewhere.test/a.whl'],
    ['/whl/', '/whl/cpu/a.whl', '/pypi/cpu/a.whl'],
    ['/whl/', '/other/a.whl', 'ORIGIN/other/a.whl'],
    ['/whl/', '../../../other/a.whl?a&amp;b', 'ORIGIN/other/a.whl?a&amp;b'],
  ])('with the base %j links to %s, and its Python index to %s', async (base, sent, expected) => {
    respond = (response) => response.setHeader('content-type', 'text/html').end(`<a href="${filled(sent)}">`);
    const { body } = await fetch('/pypi/cpu/a/', base, { preset: 'pypi', fileHosts: ['files.test'] });
    expect(body).toBe(`<a href="${expected}">`);
  });

  it.each([
    ['https://files.test/c', 'https://m.test', 'https://m.test/pypi/_files/files.test/c'],
    ['ORIGIN/dl/{crate}', 'https://m.test', 'https://m.test/pypi/dl/{crate}'],
    ['ORIGIN/dl', undefined, 'ORIGIN/dl'],
    ['http://m.test/dl', undefined, 'http://m.test/pypi/dl'],
  ])('names %s for cargo, which under the public URL %s gets %s', async (dl, publicUrl, expected) => {
    respond = (response) => response.end(JSON.stringify({ dl: filled(dl), api: 'http://m.test' }));
    const { body } = await fetch('/pypi/config.json', '', {
      preset: 'cargo',
      fileHosts: ['files.test'],
      publicUrl,
    });
    expect(JSON.parse(body)).toEqual({ dl: expected, api: `${publicUrl ?? 'http://m.test'}/pypi/` });
  });

  it('keeps the tarballs of npm in the folder', async () => {
    const documentOf = (start: string) =>
      JSON.stringify({
        homepage: 'http://m.test/a',
        versions: { '1.0.0': { dist: { tarball: `${start}/a/-/a-1.0.0.tgz` } } },
      });
    respond = (response, { headers }) => json(response).end(documentOf(`http://${headers.host}`));
    expect((await fetch('/pypi/a', '', { preset: 'npm' })).body).toBe(documentOf('http://m.test/pypi'));
  });

  it.each(['a', 'pypi'])('links the version of the npm package %s into the folder', async (name) => {
    const documentOf = (start: string) => JSON.stringify({ dist: { tarball: `${start}/${name}/-/a.tgz` } });
    respond = (response, { headers }) => json(response).end(documentOf(`http://${headers.host}`));
    const { body } = await fetch(`/pypi/${name}/1.0.0`, '', { preset: 'npm' });
    expect(body).toBe(documentOf('http://m.test/pypi'));
  });

  it('leaves a binary among npm packages as it is, with its validator and ranges', async () => {
    const binary = '"'.repeat(3) + 'x'.repeat(12 << 20);
    respond = (response, { headers: { range } }) =>
      response
        .writeHead(range ? 206 : 200, { 'content-type': 'application/octet-stream', etag: '"1"' })
        .end(range ?? binary);
    const whole = await fetch('/pypi/tool', '', { preset: 'npm' });
    expect([whole.body === binary, whole.fields.etag]).toEqual([true, '"1"']);
    const part = await fetch('/pypi/tool', '', { preset: 'npm' }, 'GET', [['range', 'bytes=0-8']]);
    expect(part.body).toBe('bytes=0-8');
  });

  it('has a file host whose redirects stay in the folder', async () => {
    respond = (response, { url }) => response.writeHead(302, { location: `${url}.moved` }).end();
    const path = `/pypi/_files/127.0.0.1_${new URL(origin).port}/a.whl`;
    expect((await fetch(path, '/base', { fileHosts: ['ORIGIN'] })).fields.location).toBe(`${path}.moved`);
  });
});

import { request } from 'undici';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let fields: Record<string, string>;
let status: number;
beforeEach(async () => {
  fields = { 'cache-control': 'max-age=60', 'content-location': '/a?b=1' };
  status = 200;
  origin = await startOrigin((message, response, seen) => {
    response.writeHead(status, fields).end(`${message.method} ${seen.body}`);
  });
  under = await startEdge({ origin: origin.url });
});
afterEach(async () => {
  await under.close();
  await origin.close();
});

const ask = async (method: 'GET' | 'HEAD' | 'POST' | 'PUT', headers = {}, path = '/a?b=1') => {
  const body = method === 'POST' || method === 'PUT' ? 'sent' : null;
  const answer = await request(under.url + path, { method, headers, body });
  const hit = /; hit/.test(String(answer.headers['cache-status']));
  return { text: await answer.body.text(), hit, status: answer.statusCode };
};
const held = () =>
  under.index.get(key16Of(`127.0.0.1:${under.port}/a?b=1` as ResourceKey, under.site.secret));
const stored = () => expect.poll(() => held().length).toBe(1);

describe('POST responses', () => {
  it('are not stored on a PoP that the site excludes', async () => {
    await under.close();
    under = await startEdge({ origin: origin.url, site: { allow: ['another'] } });
    await ask('POST');
    // This gives the PoP time to store the response.
    await ask('GET');
    expect(held()).toEqual([]);
  });

  it('reuses a fresh response with a matching Content-Location for GET and HEAD only', async () => {
    expect(await ask('POST')).toEqual({ text: 'POST sent', hit: false, status: 200 });
    await stored();
    expect(await ask('GET')).toEqual({ text: 'POST sent', hit: true, status: 200 });
    expect(await ask('HEAD')).toEqual({ text: '', hit: true, status: 200 });
    expect(await ask('POST')).toMatchObject({ hit: false });
    expect(origin.seen.map(({ method }) => method)).toEqual(['POST', 'POST']);
    await stored();
    under.demand.push(61_000);
    expect(await ask('GET')).toMatchObject({ text: 'GET ', hit: false });
  });

  it('replaces the stored response until the next unsafe request', async () => {
    await ask('GET');
    await stored();
    await ask('POST');
    await stored();
    expect((await ask('GET')).text).toBe('POST sent');
    await ask('PUT');
    expect((await ask('GET')).text).toBe('GET ');
  });

  it.each([
    ['has an empty Content-Location', { 'content-location': '' }, 200],
    ['names another URL', { 'content-location': '/a?b=2' }, 200],
    ['names a URL on another host', { 'content-location': 'http://other.example/a?b=1' }, 200],
    ['states no freshness', { 'cache-control': 'public' }, 200],
    ['is stale already', { 'cache-control': 'max-age=0', etag: '"a"' }, 200],
    ['has no-store', { 'cache-control': 'no-store, max-age=60' }, 200],
    ['is private', { 'cache-control': 'private, max-age=60' }, 200],
    ['has Vary: *', { vary: '*' }, 200],
    ['has status 201', {}, 201],
    ['is an error', {}, 404],
  ])('does not store a response that %s', async (_what, changed, code) => {
    Object.assign(fields, changed);
    status = code;
    expect((await ask('POST')).text).toBe('POST sent');
    await under.edge.close();
    expect(held()).toEqual([]);
  });

  it('does not serve an unusual coding to a client that has not requested it', async () => {
    Object.assign(fields, { 'content-encoding': 'zstd' });
    await ask('POST', { 'accept-encoding': 'zstd' });
    await expect.poll(held).toHaveLength(1);
    expect((await ask('GET')).text).not.toBe('POST sent');
  });

  it('stores nothing after Authorization, a truncated body or a concurrent unsafe request', async () => {
    await ask('POST', { authorization: 'Bearer x' });
    origin.handler = (_message, response) => {
      response.writeHead(200, { ...fields, 'content-length': '9' });
      response.write('half');
      setTimeout(() => response.destroy(), 30);
    };
    await expect(ask('POST')).rejects.toThrow();
    let changed: Promise<unknown> | undefined;
    origin.handler = async (message, response) => {
      if (message.method === 'PUT') return void response.writeHead(204).end();
      response.writeHead(200, fields);
      response.write('old');
      changed = ask('PUT');
      await changed;
      response.end();
    };
    expect((await ask('POST')).text).toBe('old');
    await changed;
    await under.edge.close();
    expect(held()).toEqual([]);
  });

  it('does not store a response that was requested before a purge', async () => {
    origin.handler = (_message, response) => {
      under.index.purge(key16Of(`127.0.0.1:${under.port}/a?b=1` as ResourceKey, under.site.secret));
      response.writeHead(200, fields).end('old');
    };
    expect((await ask('POST')).text).toBe('old');
    await under.edge.close();
    expect(held()).toEqual([]);
  });
});

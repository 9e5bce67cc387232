import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { request } from 'node:http';
import { afterEach, describe, expect, it } from 'vitest';
import { http } from '../../e2e/daemon.ts';
import { elapse } from '../../support/real-time.ts';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';

afterEach(end);

const textOf = async (headers: Record<string, string> = {}) => String((await get('/page', headers)).bytes);

describe('A write whose client leaves', () => {
  let version: number;

  /** Stores a page, and returns the origin's open response to a write whose client has left. */
  async function leave(method: string, path: string, body?: string, threads = 0): Promise<ServerResponse> {
    const arrived = Promise.withResolvers<ServerResponse>();
    version = 1;
    await begin(
      (message, response) => {
        if (message.method !== 'GET') arrived.resolve(response);
        else response.writeHead(200, { 'cache-control': 'max-age=600' }).end(`${version}`);
      },
      { threads },
    );
    await textOf();
    await expect.poll(() => held('/page')).toHaveLength(1);
    const write = request(under.url + path, { method }).on('error', () => undefined);
    write.end(body);
    const response = await arrived.promise;
    write.destroy();
    return response;
  }

  it.each([
    ['POST', 'text', 303, '2', 0],
    ['POST', 'text', 200, '2', 1],
    ['PUT', 'text', 204, '2', 0],
    ['DELETE', undefined, 204, '2', 0],
    ['PUT', 'text', 405, '1', 0],
  ])('takes effect by its status: %s %s %i', async (method, body, status, expected, threads) => {
    const response = await leave(method, '/page', body, threads);
    // The edge sees the end of the write's connection before a request on a later one.
    await http({ url: `${under.url}/page` });
    // The origin is still at work, so the page must not be fetched yet.
    expect(await textOf()).toBe('1');
    version = 2;
    response.writeHead(status).end();
    if (expected === '1') await elapse(100, 'silence');
    await expect.poll(() => textOf()).toBe(expected);
  });

  it('ends at the origin too if it may be a long poll', async () => {
    await once(await leave('POST', '/poll', 'text'), 'close');
  });
});

describe('A page that is served while it is revalidated', () => {
  const FIELDS = { 'cache-control': 'public, max-age=10, stale-while-revalidate=600' };
  let id = 0;

  async function expire(fields = {}, headers = {}): Promise<void> {
    await begin((_, response) => void response.writeHead(200, { ...FIELDS, ...fields }).end('old'));
    await textOf(headers);
    await expect.poll(() => held('/page')).toHaveLength(1);
    under.demand.push(20_000);
  }

  it.each([
    ['an unknown header', () => ({ 'x-app': 'a' })],
    ['a new value of one each time', () => ({ 'x-device': `${id++}` })],
    ['Authorization', () => ({ authorization: 'Bearer a' })],
    ['no-store', () => ({ 'cache-control': 'no-store' })],
  ])('ends with its deletion for clients with %s', async (_, headers) => {
    await expire();
    origin.handler = (_, response) => void response.writeHead(404).end('gone');
    await expect.poll(() => textOf(headers())).toBe('gone');
  });

  it('is not served to a client whose unknown headers could never renew it', async () => {
    await expire();
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, FIELDS).end(headers['x-key'] ?? 'new');
    expect(await textOf({ 'x-key': 'own' })).toBe('own');
    await expect.poll(() => textOf()).toBe('new');
  });

  it('stays with its client if the origin no longer names a header in Vary', async () => {
    await expire({ vary: 'x-key' }, { 'x-key': 'own' });
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, FIELDS).end(headers['x-key'] ?? 'new');
    await expect.poll(() => textOf({ 'x-key': 'own' })).toBe('own');
    expect(await textOf()).toBe('new');
  });
});

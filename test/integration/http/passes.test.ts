import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';

const PRIVATE = { 'cache-control': 'private', 'content-length': 4 };
const FRESH = { 'cache-control': 'max-age=60', 'content-length': 4 };

afterEach(end);

describe('A request for a URL that is known to be uncacheable', () => {
  it.each([
    ['without rules', {}],
    ['whose cookies a rule would remove', { rules: [{ name: 'all', key: { cookies: [] } }] }],
    ['that a rule passes on', { rules: [{ name: 'all', bypass: true }] }],
  ])('reaches the origin once and with its cookies, on a site %s', async (_, site) => {
    await begin((_request, response) => void response.writeHead(200, PRIVATE).end('mine'), { site });
    const visit = async () => expect(String((await get('/a', { cookie: 'a=1' })).bytes)).toBe('mine');
    await visit().then(visit);
    expect(origin.seen.map(({ headers }) => headers.cookie)).toEqual(['a=1', 'a=1']);
  });

  it('stores the first response that allows it', async () => {
    await begin((_request, response) => void response.writeHead(200, PRIVATE).end('mine'));
    await get('/a');
    origin.handler = (_request, response) => void response.writeHead(200, FRESH).end('ours');
    expect((await get('/a')).headers['cache-status']).toContain('stored');
    await expect.poll(() => held('/a')).toHaveLength(1);
    expect(origin.seen).toHaveLength(2);
  });

  it('does not store a response that a write has overtaken', async () => {
    await begin((_request, response) => void response.writeHead(200, PRIVATE).end('mine'));
    await get('/a');
    origin.handler = async ({ method }, response) => {
      if (method === 'GET')
        await (await request(`${under.url}/a`, { method: 'PUT', body: 'new' })).body.dump();
      response.writeHead(200, FRESH).end('past');
    };
    expect(String((await get('/a')).bytes)).toBe('past');
    await under.edge.fills.written();
    expect(held('/a')).toEqual([]);
  });
});

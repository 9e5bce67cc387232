import { randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import type { LeaseIssuer } from '../../../../node/http/cache/lease-issuer.ts';
import type { EdgeSetting } from '../../../support/edge-under-test.ts';
import type { Handler } from '../origin.ts';
import { edgeFor, replying, server } from './rig.ts';

const [ANN, BOB] = [{ authorization: 'Bearer ann' }, { authorization: 'Bearer bob' }];
const CHALLENGE = { 'www-authenticate': 'Bearer realm="test"' };
const LARGE = randomBytes(3 * 1024 * 1024);

/** An origin that allows the credentials in `users`, as a header or as `?signature=`. */
async function guarded(toml = '', more: Partial<EdgeSetting> = {}, content = Buffer.from('secret')) {
  const users = new Set(['ann', 'bob', 'pop']);
  const handler: Handler = (request, response, seen) => {
    const { url, headers } = seen;
    const user = (headers.authorization ?? '').slice(7) || /signature=(\w+)/.exec(url)?.[1] || '';
    if (!users.has(user)) return replying(401, CHALLENGE, 'who?')(request, response, seen);
    const [first, last] = headers.range?.match(/\d+/g)?.map(Number) ?? [];
    const body = content.subarray(first, last === undefined ? last : last + 1);
    response.writeHead(first === undefined ? 200 : 206, {
      'cache-control': 'max-age=600, stale-if-error=9999',
      etag: '"1"',
      'accept-ranges': 'bytes',
      'content-length': body.length,
      ...(first !== undefined && {
        'content-range': `bytes ${first}-${first + body.length - 1}/${content.length}`,
      }),
    });
    response.end(body);
  };
  const origin = await server(handler);
  const edge = await edgeFor(
    `origin = "${origin.url}"\nauthorize = "origin"\n${toml}`,
    { key: 'Bearer pop' },
    more,
  );
  const asked = () =>
    origin.seen
      .splice(0)
      .map(({ method, url, headers }) =>
        [method, url, headers.authorization, headers.range].filter(Boolean).join(' '),
      );
  return { users, origin, edge, asked };
}

describe('authorize = "origin"', () => {
  it.each([0, 1])(
    'stores a response once, and serves it only to allowed clients, with %i threads',
    async (threads) => {
      const { edge, asked } = await guarded('', { threads });
      for (const user of [ANN, ANN, BOB, BOB, BOB])
        expect(await edge.get('/a', user)).toMatchObject({
          text: 'secret',
          headers: { 'cache-control': expect.stringContaining('private') },
        });
      expect(asked()).toEqual(['HEAD /a Bearer ann', 'GET /a Bearer ann', 'HEAD /a Bearer bob']);
      for (const headers of [
        {},
        {},
        { authorization: 'Bearer eve' },
        { range: 'bytes=0-1' },
        { 'if-none-match': '"1"' },
        { 'cache-control': 'only-if-cached, max-stale' },
      ] as Record<string, string>[])
        expect(await edge.get('/a', headers)).toMatchObject({
          status: 401,
          text: 'who?',
          headers: CHALLENGE,
        });
      expect((await edge.get('/a', {}, 'HEAD')).status).toBe(401);
    },
  );

  it('asks again for another URL, and after a minute', async () => {
    const { users, edge } = await guarded();
    for (const path of ['/a', '/b']) await edge.get(path, BOB);
    await edge.get('/a', ANN);
    users.delete('ann');
    expect((await edge.get('/b', ANN)).status).toBe(401);
    edge.skip(60_000);
    expect((await edge.get('/a', ANN)).status).toBe(401);
  });

  it.each([0, 700_000])('serves nothing while the origin fails, %i ms after storing', async (ageMs) => {
    const { origin, edge } = await guarded();
    await edge.get('/a', ANN);
    edge.skip(60_000);
    edge.demand.push(ageMs);
    origin.handler = replying(503);
    expect((await edge.get('/a', ANN)).status).toBe(503);
    await origin.close();
    expect((await edge.get('/a', ANN)).status).toBe(502);
  });

  it('guards the slices of a large file', async () => {
    const { edge, asked } = await guarded('', {}, LARGE);
    const range = { range: `bytes=0-${LARGE.length - 1}` };
    await edge.get('/film', { ...ANN, ...range });
    await expect
      .poll(async () => (await edge.get('/film', { ...ANN, ...range })).headers['cache-status'])
      .toContain('; hit');
    asked();
    expect((await edge.get('/film', BOB)).body.equals(LARGE)).toBe(true);
    expect(asked()).toEqual(['HEAD /film Bearer bob']);
    expect((await edge.get('/film', { range: 'bytes=2000000-2000009' })).text).toBe('who?');
  });

  it('shares an object between signed URLs, but not with another operation', async () => {
    const { edge, asked } = await guarded('key.query = []\nlifetime = "1h"');
    for (const query of ['signature=ann', 'signature=bob', 'signature=bob&acl'])
      await edge.get(`/a?${query}`);
    expect(asked()).toEqual([
      'GET /a?signature=ann bytes=0-0',
      'GET /a?signature=ann',
      'GET /a?signature=bob bytes=0-0',
      'GET /a?signature=bob&acl',
    ]);
    for (const path of ['/a', '/a?signature=eve']) expect((await edge.get(path)).status).toBe(401);
  });

  it('remembers a grant no longer than its credential lasts', async () => {
    const { users, edge } = await guarded('key.query = []');
    const path = `/a?signature=ann&expires=${Math.floor(Date.now() / 1000) + 5}`;
    await edge.get(path);
    users.delete('ann');
    edge.skip(5_000);
    expect((await edge.get(path)).status).toBe(401);
  });

  it('does not take a redirect to a login page for a grant', async () => {
    const login = await server(replying(200, {}, 'log in'));
    const { origin, edge } = await guarded('follow = ["127.0.0.1"]');
    await edge.get('/a', ANN);
    origin.handler = replying(307, { location: `${login.url}/?SAMLRequest=1&Signature=1` });
    expect((await edge.get('/a')).text).toBe('log in');
  });

  it.each<[string, Record<string, string>]>([
    ['/%61', {}],
    ['/a', { 'x-http-method-override': 'OPTIONS' }],
  ])('does not take a success for something else as a grant: %s %j', async (path, headers) => {
    const { origin, edge } = await guarded();
    await edge.get('/a', ANN);
    const guard = origin.handler;
    origin.handler = (request, response, seen) => {
      const isOther = seen.url !== '/a' || 'x-http-method-override' in seen.headers;
      return (isOther ? replying(200, {}, 'public') : guard)(request, response, seen);
    };
    expect((await edge.get(path, headers)).text).toBe('public');
  });

  it('passes on a miss whose signature covers its range, and serves a hit', async () => {
    const { edge, asked } = await guarded('key.query = []');
    const read = () => edge.get('/a?signature=ann&X-Amz-SignedHeaders=host%3Brange', { range: 'bytes=1-2' });
    expect((await read()).text).toBe('ec');
    expect(asked().filter((line) => !line.endsWith('bytes=1-2'))).toEqual([]);
    await edge.get('/a', BOB);
    expect(await read()).toMatchObject({
      text: 'ec',
      headers: { 'cache-status': expect.stringContaining('; hit') },
    });
  });

  it('gives a front no lease', async () => {
    const keys: unknown[] = [];
    const leaseIssuer = {
      issue: (_head: unknown, _response: unknown, key: unknown) => void keys.push(key),
      answerTest: () => undefined,
    };
    const { edge } = await guarded('key.query = []', {
      options: { trusted: ['127.0.0.1/32'] },
      deps: { leaseIssuer: leaseIssuer as unknown as LeaseIssuer },
    });
    await edge.get('/a?signature=ann');
    expect(keys).toEqual([undefined]);
  });

  it('uses the secret of the PoP only to fill the store', async () => {
    const auth = 'originAuth = { kind = "header", name = "authorization", secret = "key" }';
    const { edge, asked } = await guarded(`${auth}\nrules = [{ path = ["/live"], bypass = true }]`);
    await edge.get('/a', ANN);
    expect(asked()).toEqual(['HEAD /a Bearer ann', 'GET /a Bearer pop']);
    for (const [path, method] of [
      ['/a', 'GET'],
      ['/a', 'PUT'],
      ['/live', 'GET'],
    ] as const)
      expect((await edge.get(path, {}, method)).status).toBe(401);
  });
});

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Conversation } from './conversation.ts';
import { type Fields, ROADS } from './roads.ts';

describe.each(ROADS)('Through $name', (road) => {
  let edge: Conversation;
  beforeAll(async () => {
    edge = await Conversation.start(road);
  });
  afterAll(() => edge.close());

  describe('Storing responses (RFC 9111 §3)', () => {
    it.each([200, 203, 204, 299, 300, 301, 302, 303, 307, 308, 404, 410, 500, 502, 503, 504])(
      'reuses status %i during its explicit lifetime',
      async (status) => {
        const path = edge.path();
        const fields = { 'cache-control': 'max-age=100', location: '/elsewhere', 'x-a': `${status}` };
        const first = await edge.first(path, { status, fields }, 50);
        const second = await edge.ask(path);
        expect([second.forwarded, second.status, second.text]).toEqual([undefined, status, first.text]);
        expect(second.fields).toMatchObject({ location: '/elsewhere', 'x-a': `${status}` });
        edge.later(60);
        // Respond with 200, because stale-if-error would hide an error status.
        edge.give(path, { status: 200, fields: { 'x-b': 'new' } });
        expect((await edge.ask(path)).fields['x-b']).toBe('new');
      },
    );

    it.each<[string, Fields, number]>([
      ['no-store', { 'cache-control': 'max-age=100, no-store' }, 200],
      ['no-store in capitals, on a line of its own', { 'cache-control': ['max-age=100', 'NO-STORE'] }, 200],
      ['private', { 'cache-control': 'private, max-age=100' }, 200],
      ['private for some fields and for all', { 'cache-control': 'private="a", private, max-age=100' }, 200],
      [
        'must-understand with a status that is unknown',
        { 'cache-control': 'max-age=100, must-understand' },
        599,
      ],
      ['a cookie and s-maxage', { 'cache-control': 's-maxage=100', 'set-cookie': 'a=1' }, 200],
      ['neither freshness nor validator', {}, 200],
      ['a cookie, and Expires alone', { expires: 'Fri, 01 Jan 2100 00:00:00 GMT', 'set-cookie': 'a=1' }, 200],
    ])('does not store a response with %s', async (_what, fields, status) => {
      const path = edge.path();
      await edge.first(path, { fields, status });
      expect((await edge.ask(path)).forwarded).toBeDefined();
      expect(edge.held(path)).toEqual([]);
    });

    it.each<[string, Fields]>([
      [
        'must-understand, no-store and a known status',
        { 'cache-control': 'max-age=100, no-store, must-understand' },
      ],
      ['private for one field', { 'cache-control': 'max-age=100, private="x-a"' }],
      ['an attachment', { 'cache-control': 'max-age=100', 'content-disposition': 'attachment' }],
      ['Pragma: no-cache', { 'cache-control': 'max-age=100', pragma: 'no-cache' }],
    ])('stores a response with %s', async (_what, fields) => {
      const path = edge.path();
      await edge.first(path, { fields: { ...fields, 'x-a': '1' } });
      const second = await edge.ask(path);
      expect(second.forwarded).toBeUndefined();
      expect(second.fields['set-cookie']).toBeUndefined();
    });
  });

  describe('Storing headers (RFC 9111 §3.1)', () => {
    it('omits hop-by-hop headers and those named in Connection', async () => {
      const path = edge.path();
      const fields = {
        'cache-control': 'max-age=100',
        connection: 'x-one, X-Two',
        'x-one': '1',
        'x-two': '2',
        'keep-alive': 'timeout=9',
        'proxy-authenticate': 'Basic realm="a"',
        'proxy-authentication-info': 'a=1',
        'proxy-connection': 'keep-alive',
        te: 'trailers',
        upgrade: 'websocket',
        'x-three': ['3', '4'],
        'content-language': 'de',
        'content-security-policy': "default-src 'self'",
        'x-frame-options': 'deny',
      };
      await edge.first(path, { fields });
      const { forwarded, fields: got } = await edge.ask(path);
      expect(forwarded).toBeUndefined();
      for (const name of ['x-one', 'x-two', 'te', 'upgrade', 'proxy-connection', 'proxy-authenticate'])
        expect(got, name).not.toHaveProperty(name);
      expect(got['proxy-authentication-info']).toBeUndefined();
      expect(got['keep-alive']).not.toBe('timeout=9');
      expect(got).toMatchObject({
        'x-three': ['3', '4'],
        'content-language': 'de',
        'x-frame-options': 'deny',
      });
    });

    it.each([
      ['no-cache="x-a, X-B"', ['x-c'], ['x-a', 'x-b']],
      ['private="x-c"', ['x-a', 'x-b'], ['x-c']],
    ])('omits the headers named in %s (§5.2.2)', async (directive, kept, left) => {
      const path = edge.path();
      const fields = { 'cache-control': `max-age=100, ${directive}`, 'x-a': '1', 'x-b': '2', 'x-c': '3' };
      expect((await edge.first(path, { fields })).fields).toMatchObject({
        'x-a': '1',
        'x-b': '2',
        'x-c': '3',
      });
      const second = await edge.ask(path);
      expect(second.forwarded).toBeUndefined();
      for (const name of kept) expect(second.fields).toHaveProperty(name);
      for (const name of left) expect(second.fields).not.toHaveProperty(name);
    });
  });

  describe('Requests with Authorization (RFC 9111 §3.5)', () => {
    it.each([
      ['max-age=100', false],
      ['max-age=100, public', true],
      ['max-age=100, must-revalidate', false],
      ['s-maxage=100', true],
      ['max-age=100, proxy-revalidate', false],
      ['public, no-store', false],
    ])('stores the response only with explicit permission: %s', async (control, expected) => {
      const path = edge.path();
      const secret = { authorization: 'Bearer a' };
      await edge.first(path, { fields: { 'cache-control': control } }, 0, secret);
      expect((await edge.ask(path)).forwarded === undefined).toBe(expected);
    });
  });

  describe('variants (RFC 9111 §4.1)', () => {
    const FIELDS = { 'x-a': '1', 'x-b': 'one, two' };
    it.each<[string, string | string[], Fields, boolean]>([
      ['the same', 'x-a', { 'x-a': '1' }, true],
      ['another value', 'x-a', { 'x-a': '2' }, false],
      ['none', 'x-a', {}, false],
      ['an empty one', 'x-a', { 'x-a': '' }, false],
      ['an additional header that Vary does not name', 'x-a', { 'x-a': '1', 'x-c': '3' }, false],
      ['the same, the name in capitals', 'X-A', { 'x-a': '1' }, true],
      ['spaces around commas', 'x-b', { 'x-b': 'one ,  two' }, true],
      ['the same in two lines', 'x-b', { 'x-b': ['one', 'two'] }, true],
      ['another order', 'x-b', { 'x-b': 'two, one' }, false],
      ['letters in another case', 'x-b', { 'x-b': 'One, two' }, false],
      ['both the same', 'x-a, x-b', { ...FIELDS }, true],
      ['both the same, in two lines of Vary', ['x-a', 'x-b'], { ...FIELDS }, true],
      ['one of two differs', 'x-a, x-b', { ...FIELDS, 'x-b': 'one' }, false],
      ['one of two is not there', 'x-a, x-b', { 'x-a': '1' }, false],
      ['a header absent from both requests', 'x-c', {}, true],
      ['a header absent only from the first request', 'x-c', { 'x-c': '' }, false],
      ['empty members', ', ,x-a,', { 'x-a': '1' }, true],
      ['a star', '*', { ...FIELDS }, false],
      ['a star among names', 'x-a, *', { ...FIELDS }, false],
      ['a star on a line of its own', ['x-a', '*'], { ...FIELDS }, false],
      ['a star after an empty member', ', *', { ...FIELDS }, false],
    ])('matches requests by the headers in Vary: %s', async (_what, vary, fields, expected) => {
      const path = edge.path();
      // An unknown header that Vary does not name would make the response particular to its value.
      const named = Object.entries(FIELDS).filter(([name]) => String(vary).toLowerCase().includes(name));
      await edge.first(
        path,
        { fields: { 'cache-control': 'max-age=100', vary } },
        0,
        Object.fromEntries(named),
      );
      expect((await edge.ask(path, fields)).forwarded === undefined).toBe(expected);
    });

    it.each<[string, string, string, boolean]>([
      ['accept-language', 'de, en;q=0.5', 'en;q=0.5, DE', true],
      ['accept-language', 'de, en;q=0.5', 'de;q=1.0,en; q=0.5', true],
      ['accept-language', 'de, en', 'en, de', false],
      ['accept-language', 'de, en;q=0.5', 'en, de;q=0.5', false],
      ['accept-encoding', 'gzip, br', 'br,gzip;q=0.8, deflate', true],
      ['accept-encoding', 'gzip', 'gzip, br', false],
      ['accept-encoding', 'gzip, br', 'gzip', true],
      ['accept-encoding', 'gzip;q=0', 'identity', true],
    ])('normalizes %s before comparing %s and %s', async (name, a, b, expected) => {
      const path = edge.path();
      await edge.first(path, { fields: { 'cache-control': 'max-age=100', vary: name } }, 0, { [name]: a });
      expect((await edge.ask(path, { [name]: b })).forwarded === undefined).toBe(expected);
    });

    it('stores several variants of one resource', async () => {
      const path = edge.path();
      for (const kind of ['1', '2', '1', '2'])
        await edge.first(path, { fields: { 'cache-control': 'max-age=100', vary: 'x-a' }, body: kind }, 0, {
          'x-a': kind,
        });
      expect(edge.held(path)).toHaveLength(2);
      for (const kind of ['1', '2'])
        expect(await edge.ask(path, { 'x-a': kind })).toMatchObject({ text: kind, forwarded: undefined });
    });
  });

  describe('Invalidation (RFC 9111 §4.4)', () => {
    const fields = { 'cache-control': 'max-age=100' };
    it.each(['POST', 'PUT', 'DELETE', 'PATCH'] as const)(
      'invalidates the target and its Location after a successful %s',
      async (method) => {
        const [path, made, other] = [edge.path(), edge.path(), edge.path()];
        for (const each of [path, made, other]) await edge.first(each, { fields });
        edge.give(path, { status: 500 });
        await edge.ask(path, {}, method);
        expect((await edge.ask(path)).forwarded, 'a failure changes nothing').toBeUndefined();
        edge.give(path, {
          status: 201,
          fields: { location: made, 'content-location': `http://other.example${other}` },
        });
        await edge.ask(path, {}, method);
        expect((await edge.ask(made)).forwarded).toBeDefined();
        expect((await edge.ask(path)).forwarded).toBeDefined();
        expect(
          (await edge.ask(other)).forwarded,
          'a URL on another host invalidates nothing',
        ).toBeUndefined();
      },
    );
  });
});

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Conversation, date, type Given } from './conversation.ts';
import { type Fields, ROADS } from './roads.ts';

describe.each(ROADS)('Through $name', (road) => {
  let edge: Conversation;
  beforeAll(async () => {
    edge = await Conversation.start(road);
  });
  afterAll(() => edge.close());
  const LONG_AGO = 'Wed, 01 Jan 2020 00:00:00 GMT';

  describe('Revalidation (RFC 9111 §4.3.1)', () => {
    it.each<[string, Fields, Fields]>([
      ['an entity tag', { etag: '"a"' }, { 'if-none-match': '"a"' }],
      ['a weak entity tag', { etag: 'W/"a"' }, { 'if-none-match': 'W/"a"' }],
      ['a date', { 'last-modified': LONG_AGO }, { 'if-modified-since': LONG_AGO }],
      [
        'an entity tag and a date',
        { etag: '"a"', 'last-modified': LONG_AGO },
        { 'if-none-match': '"a"', 'if-modified-since': LONG_AGO },
      ],
    ])('revalidates with %s', async (_what, validators, conditions) => {
      const path = edge.path();
      const first = await edge.first(path, { fields: { ...validators, 'cache-control': 'max-age=10' } }, 20);
      expect(first.forwarded).not.toHaveProperty('if-none-match');
      edge.give(path, { status: 304, fields: { ...validators, 'cache-control': 'max-age=10' } });
      const second = await edge.ask(path, { 'if-none-match': '"other"' });
      expect(second).toMatchObject({ status: 200, text: 'body', forwarded: conditions });
      expect((await edge.ask(path)).forwarded).toBeUndefined();
    });

    it.each(['no-cache', 'no-cache, max-age=100', 'max-age=100, No-Cache', 'max-age=0'])(
      'neither stores nor revalidates a response with %s',
      async (control) => {
        const path = edge.path();
        await edge.first(path, { fields: { etag: '"a"', 'cache-control': control } });
        expect((await edge.ask(path)).forwarded).not.toHaveProperty('if-none-match');
        expect(edge.held(path)).toEqual([]);
      },
    );

    it('replaces the stored response after a 200', async () => {
      const path = edge.path();
      await edge.first(path, { fields: { etag: '"a"', 'cache-control': 'max-age=10' } }, 20);
      await edge.first(path, { fields: { etag: '"b"', 'cache-control': 'max-age=10' }, body: 'new' });
      await expect.poll(() => edge.held(path)[0]?.headers).toContainEqual(['etag', '"b"']);
      expect(await edge.ask(path)).toMatchObject({
        text: 'new',
        forwarded: undefined,
        fields: { etag: '"b"' },
      });
    });
  });

  describe('Freshening with a 304 (RFC 9111 §3.2, §4.3.4)', () => {
    it.each([
      ['x-test', '1', '2', true],
      ['x-content-test', '1', '2', true],
      ['cache-control', 'max-age=10', 'max-age=20', true],
      ['expires', date(1_000), date(2_000), true],
      ['content-location', '/a', '/b', true],
      ['content-type', 'text/plain', 'text/html', true],
      ['content-security-policy', "default-src 'self'", "default-src 'none'", true],
      ['content-encoding', 'a', 'b', false],
      ['content-range', 'bytes 0-3/4', 'bytes 0-1/4', false],
      ['content-md5', 'rL0Y20zC+Fzt72VPzMSk2A==', 'N7UdGUp1E+RbVvZSTy1R8g==', false],
      ['content-digest', 'sha-256=:AAAA:', 'sha-256=:BBBB:', false],
    ])(
      'updates %s from %s to %s unless it describes the stored bytes',
      async (name, before, after, changes) => {
        const path = edge.path();
        const fields = { etag: '"a"', 'cache-control': 'public, max-age=10', 'x-kept': '1' };
        await edge.first(path, { fields: { ...fields, [name]: before } }, 3_000);
        const { 'x-kept': _kept, ...without } = fields;
        edge.give(path, { status: 304, fields: { ...without, [name]: after } });
        for (const forwarded of [true, false]) {
          const received = await edge.ask(path);
          expect(received.forwarded !== undefined).toBe(forwarded);
          expect([received.fields[name]].flat()).toEqual([changes ? after : before]);
          expect(received.fields).toMatchObject({ 'x-kept': '1', etag: '"a"' });
          expect(received.text).toBe('body');
        }
      },
    );

    it('resets the age', async () => {
      const path = edge.path();
      const fields = { etag: '"a"', 'cache-control': 'max-age=60', age: '50' };
      await edge.first(path, { fields }, 20);
      edge.give(path, { status: 304, fields: { etag: '"a"' } });
      await edge.ask(path);
      edge.later(50);
      const received = await edge.ask(path);
      expect(received.forwarded).toBeUndefined();
      expect(Number(received.fields.age)).toBeGreaterThanOrEqual(50);
      expect(Number(received.fields.age)).toBeLessThan(60);
    });
  });

  describe('Freshening with HEAD (RFC 9111 §4.3.5)', () => {
    const FIELDS = { etag: '"a"', 'cache-control': 'max-age=10', 'x-test': '1', 'content-length': '4' };
    const afterHead = async (given: Given) => {
      const path = edge.path();
      await edge.first(path, { fields: FIELDS }, 20);
      edge.give(path, given);
      const head = await edge.ask(path, {}, 'HEAD');
      expect(head.forwarded).toBeDefined();
      return edge.ask(path);
    };

    it('freshens the stored response if the validators match', async () => {
      const received = await afterHead({
        fields: { ...FIELDS, 'x-test': '2', 'cache-control': 'max-age=20' },
      });
      expect(received).toMatchObject({ forwarded: undefined, text: 'body', fields: { 'x-test': '2' } });
    });

    it.each<[string, Given]>([
      ['another entity tag', { fields: { ...FIELDS, etag: '"b"' } }],
      ['another length', { fields: { ...FIELDS, 'content-length': '5' }, body: 'other' }],
      ['404', { status: 404, fields: FIELDS }],
      ['no-store', { fields: { ...FIELDS, 'cache-control': 'no-store' } }],
    ])('drops the stored response if HEAD returns %s', async (_what, given) => {
      const received = await afterHead(given);
      expect(received.forwarded).toBeDefined();
      expect(received.forwarded).not.toHaveProperty('if-none-match');
    });

    it.each<[string, Given]>([
      ['no validator', { fields: { 'cache-control': 'max-age=20' } }],
      ['an error', { status: 405, fields: FIELDS }],
      [
        'a content coding outside the variant key',
        { fields: { ...FIELDS, 'content-encoding': 'zstd', etag: '"z"' } },
      ],
    ])('keeps the stored response unchanged if HEAD returns %s', async (_what, given) => {
      const received = await afterHead(given);
      expect(received.forwarded).toMatchObject({ 'if-none-match': '"a"' });
    });
  });

  describe('Conditional requests (RFC 9110 §13, RFC 9111 §4.3.2)', () => {
    const FIELDS = { etag: '"a"', 'last-modified': date(-3_000), 'cache-control': 'max-age=100' };
    it.each<[Fields, number]>([
      [{ 'if-none-match': '"a"' }, 304],
      [{ 'if-none-match': 'W/"a"' }, 304],
      [{ 'if-none-match': '"x", "a", "y"' }, 304],
      [{ 'if-none-match': ['"x"', '"a"'] }, 304],
      [{ 'if-none-match': '"x", W/"a,b"' }, 200],
      [{ 'if-none-match': '*' }, 304],
      [{ 'if-none-match': '"b"' }, 200],
      [{ 'if-none-match': '"b"', 'if-modified-since': date(0) }, 200],
      [{ 'if-modified-since': date(-3_000) }, 304],
      [{ 'if-modified-since': date(-2_000) }, 200],
      [{ 'if-modified-since': date(-4_000) }, 200],
      [{ 'if-modified-since': 'yesterday' }, 200],
      [{ 'if-match': '"a"' }, 200],
      [{ 'if-match': 'W/"a"' }, 412],
      [{ 'if-match': '"b"' }, 412],
      [{ 'if-match': '*' }, 200],
      [{ 'if-match': '"a"', 'if-none-match': '"a"' }, 304],
      [{ 'if-unmodified-since': date(-4_000) }, 412],
      [{ 'if-unmodified-since': date(-2_000) }, 200],
      [{ 'if-unmodified-since': date(-4_000), 'if-match': '"a"' }, 200],
    ])('responds to %j with %i', async (conditions, status) => {
      const path = edge.path();
      await edge.first(path, { fields: FIELDS });
      const received = await edge.ask(path, conditions);
      expect([received.forwarded, received.status]).toEqual([undefined, status]);
      if (status === 304)
        expect(received.fields).toMatchObject({ etag: '"a"', 'cache-control': 'max-age=100' });
    });

    it.each<[Fields, number]>([
      [{ 'if-none-match': '"a"' }, 304],
      [{ 'if-match': '"b"' }, 412],
      [{ range: 'bytes=0-1' }, 206],
    ])('keeps what a browser checks for %j', async (conditions, status) => {
      const checked = {
        'access-control-allow-origin': 'https://app.example',
        'access-control-allow-credentials': 'true',
        'access-control-expose-headers': 'etag',
        'cross-origin-resource-policy': 'cross-origin',
        'timing-allow-origin': '*',
      };
      const path = edge.path();
      await edge.first(path, { fields: { ...FIELDS, ...checked } });
      expect(await edge.ask(path, conditions)).toMatchObject({
        status,
        fields: checked,
        forwarded: undefined,
      });
    });

    it('does not compare with Date if Last-Modified is missing', async () => {
      const path = edge.path();
      await edge.first(path, { fields: { date: date(-50), 'cache-control': 'max-age=100' } });
      expect((await edge.ask(path, { 'if-modified-since': date(-50) })).status).toBe(200);
    });

    it('evaluates conditions against the result of revalidation', async () => {
      const path = edge.path();
      await edge.first(path, { fields: FIELDS }, 200);
      edge.give(path, { status: 304, fields: FIELDS });
      expect(await edge.ask(path, { 'if-none-match': '"a"' })).toMatchObject({ status: 304, text: '' });
      edge.later(200);
      edge.give(path, { fields: { ...FIELDS, etag: '"b"' } });
      expect(await edge.ask(path, { 'if-none-match': '"a"' })).toMatchObject({ status: 200, text: 'body' });
    });
  });
});

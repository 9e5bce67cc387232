import { describe, expect, it } from 'vitest';
import { cacheControlOf } from '../../../node/http/semantics/cache-control.ts';
import { cachePolicyOf, whyNotStored } from '../../../node/http/semantics/cache-policy.ts';
import { parseDate } from '../../../node/http/semantics/date.ts';
import { DELTA_MAX, Directives, INVALID } from '../../../node/http/semantics/directives.ts';
import { endToEnd, type Fields, membersOf } from '../../../node/http/semantics/fields.ts';
import {
  ageValue,
  explicitLifetime,
  heuristicLifetime,
  initialAge,
  staleLimits,
} from '../../../node/http/semantics/freshness.ts';
import { surrogateKeysOf } from '../../../node/http/semantics/surrogate-keys.ts';
import { freshenedFields, revalidationFields } from '../../../node/http/semantics/validators.ts';
import { canonicalEncodings, variantOf, varyNames } from '../../../node/http/semantics/vary.ts';

const NOW = Date.UTC(2026, 10, 23, 5, 0, 0);
const at = (seconds: number) => new Date(NOW + seconds * 1000).toUTCString();
const lifetime = (...headers: [string, string][]) => explicitLifetime(cacheControlOf(headers), headers, NOW);

describe('parseDate', () => {
  it.each([
    ['Sun, 06 Nov 1994 08:49:37 GMT', Date.UTC(1994, 10, 6, 8, 49, 37)],
    ['Sunday, 06-Nov-94 08:49:37 GMT', Date.UTC(1994, 10, 6, 8, 49, 37)],
    ['Sun Nov  6 08:49:37 1994', Date.UTC(1994, 10, 6, 8, 49, 37)],
    ['Thursday, 18-Aug-50 02:01:18 GMT', Date.UTC(2050, 7, 18, 2, 1, 18)],
    ['Thu, 18 AUG 2050 02:01:18 gMT', Date.UTC(2050, 7, 18, 2, 1, 18)],
  ])('parses %s', (text, expected) => expect(parseDate(text, NOW)).toBe(expected));
  it.each([
    '',
    '0',
    'Thu, 18 Aug 2050 02:01:18 UTC',
    'Thu, 18 Aug 50 02:01:18 GMT',
    'Thu 18 Aug 2050 02:01:18 GMT',
    'Thu, 18  Aug  2050 02:01:18 GMT',
    'Thu, 18 Aug 2050 2:01:18 GMT',
    'Thu, 31 Feb 2050 02:01:18 GMT',
    'Thu, 18 Aug 2050 25:01:18 GMT',
  ])('rejects %j', (text) => expect(parseDate(text, NOW)).toBeUndefined());
});

describe('directives', () => {
  const read = (...lines: string[]) => new Directives(lines);
  it('reads tokens, quoted strings and flags without regard to case', () => {
    const directives = read('MaX-aGe=003600, No-StOrE', 's-maxage="10"');
    expect(directives.seconds('max-age')).toBe(3600);
    expect(directives.seconds('s-maxage')).toBe(10);
    expect(directives.has('no-store')).toBe(true);
  });
  it.each(["max-age='3600'", 'max-age=-1', 'max-age=1.5', 'max-age=a1', 'max-age', 'max-age=1a'])(
    'finds no number in %s',
    (line) => expect(read(line).seconds('max-age')).toBe(INVALID),
  );
  it.each(['max-age =3600', 'max-age= 3600', 'ext="max-age=3600'])('finds no max-age in %s', (line) =>
    expect(read(line).seconds('max-age')).toBeUndefined(),
  );
  it('skips quoted strings, keeps the first duplicate and clamps large values', () => {
    expect(read('extension="max-age=3600, no-store", max-age=1').seconds('max-age')).toBe(1);
    expect(read('extension="max-age=3600, no-store", max-age=1').has('no-store')).toBe(false);
    expect(read('max-age=1, max-age=1800').seconds('max-age')).toBe(1);
    expect(read('max-age=99999999999').seconds('max-age')).toBe(DELTA_MAX);
  });
  it('prefers an unqualified no-cache and merges qualified ones', () => {
    expect(read('no-cache="a", no-cache').unqualified('no-cache')).toBe(true);
    expect(read('no-cache, no-cache="a"').unqualified('no-cache')).toBe(true);
    expect(read('no-cache="a, B"', 'no-cache="c"').fieldsOf('no-cache')).toEqual(['a', 'b', 'c']);
  });
});

describe('lists and connection fields', () => {
  it('keeps quoted commas together', () =>
    expect(membersOf(['a, "b, c" ,, d', 'e\\', '"open, x'])).toEqual([
      'a',
      '"b, c"',
      'd',
      'e\\',
      '"open, x',
    ]));
  it('drops hop-by-hop fields and those that Connection names', () =>
    expect(
      endToEnd([
        'Connection',
        'a, Close',
        'A',
        '1',
        'B',
        '2',
        'TE',
        'x',
        'Keep-Alive',
        'x',
        'Upgrade',
        'h2c',
      ]),
    ).toEqual([['b', '2']]));
});

describe('freshness', () => {
  it('prefers the targeted field, then s-maxage, max-age, Expires', () => {
    expect(lifetime(['cache-control', 'max-age=1, s-maxage=60'], ['expires', at(500)])).toBe(60);
    expect(lifetime(['cache-control', 'max-age=5'], ['expires', at(500)])).toBe(5);
    expect(lifetime(['date', at(0)], ['expires', at(500)])).toBe(500);
    expect(lifetime(['date', at(400)], ['expires', at(300)])).toBe(0);
    expect(lifetime(['cdn-cache-control', 'max-age=9'], ['cache-control', 'no-store, max-age=1'])).toBe(9);
    expect(lifetime(['cdn-cache-control', 'no-transform'], ['expires', at(500)], ['date', at(0)])).toBe(
      undefined,
    );
  });
  it.each(['', 'max-age="9"', 'max-age=1.5', 'max-age=9, &&&', 'MaX-aGe=9', 'max-age'])(
    'ignores the targeted field %j as a whole',
    (line) => expect(lifetime(['cdn-cache-control', line], ['cache-control', 'max-age=7'])).toBe(7),
  );
  it('treats a malformed lifetime as 0', () => {
    expect(lifetime(['cache-control', 'max-age=abc'], ['expires', at(500)])).toBe(0);
    expect(lifetime(['expires', '0'])).toBe(0);
    expect(lifetime(['expires', at(5)], ['expires', at(6)])).toBe(0);
    expect(lifetime()).toBeUndefined();
  });
  it('applies the heuristic only if it is configured and allowed', () => {
    const headers: Fields = [
      ['last-modified', at(-86_400)],
      ['date', at(0)],
    ];
    const rule = { fraction: 0.1, maxSeconds: 5000 };
    expect(heuristicLifetime(200, cacheControlOf(headers), headers, undefined, NOW)).toBe(0);
    expect(heuristicLifetime(200, cacheControlOf(headers), headers, rule, NOW)).toBe(5000);
    expect(heuristicLifetime(404, cacheControlOf(headers), headers, { ...rule, maxSeconds: 1e9 }, NOW)).toBe(
      8640,
    );
    expect(heuristicLifetime(201, cacheControlOf(headers), headers, rule, NOW)).toBe(0);
    const open: Fields = [...headers, ['cache-control', 'public']];
    expect(heuristicLifetime(599, cacheControlOf(open), open, rule, NOW)).toBe(5000);
  });
  it.each([
    ['30', 30],
    ['0, 7200', 0],
    ['7200, 0', 7200],
    ['abc', 0],
    ['-5', 0],
    ['7200.0', 0],
    ['99999999999', DELTA_MAX],
  ])('reads Age %s as %i s', (text, expected) => expect(ageValue([['age', text]])).toBe(expected));
  it('corrects the age on arrival for the delay and the date', () => {
    expect(initialAge([['age', '30']], NOW - 2500, NOW)).toBe(32);
    expect(initialAge([['date', at(-3)]], NOW - 3_000, NOW)).toBe(0);
    expect(initialAge([['age', '0']], NOW - 3_000, NOW)).toBe(0);
    expect(initialAge([['date', at(-100)]], NOW, NOW)).toBe(100);
    expect(initialAge([['date', at(100)]], NOW, NOW)).toBe(0);
  });
  it('derives the stale limits from the directives', () => {
    const limits = (line: string) => staleLimits(new Directives([line]));
    expect(limits('max-age=1, stale-while-revalidate=5')).toMatchObject({
      whileRevalidate: 5,
      forbidden: false,
    });
    expect(limits('s-maxage=1')).toMatchObject({ ifError: undefined, forbidden: true });
    expect(limits('s-maxage=1, stale-if-error=9')).toMatchObject({ ifError: 9 });
    for (const strict of ['must-revalidate', 'proxy-revalidate', 'no-cache'])
      expect(limits(`max-age=1, stale-if-error=9, stale-while-revalidate=9, ${strict}`)).toEqual({
        whileRevalidate: 0,
        ifError: undefined,
        forbidden: true,
      });
  });
});

describe('storability', () => {
  const judge = (
    headers: Fields,
    {
      status = 200,
      hasAuthorization = false,
      directives = Directives.NONE,
    }: {
      readonly status?: number;
      readonly hasAuthorization?: boolean;
      readonly directives?: Directives;
    } = {},
  ) => {
    const policy = cachePolicyOf({ status, headers }, { heuristic: undefined, sharesCookies: true }, NOW);
    const why = whyNotStored({ hasAuthorization, directives, lines: () => [] }, policy);
    return why
      ? { store: false, why }
      : { store: true, lifetime: policy.lifetimeMs / 1000, omit: policy.omit };
  };
  const control = (line: string): Fields => [['cache-control', line]];
  it.each([
    ['no-store', control('max-age=60, no-store'), {}],
    ['private', control('private, max-age=60'), {}],
    ['freshness', [], {}],
    ['freshness', control('max-age=0'), {}],
    ['freshness', [['etag', '"a"']], {}],
    ['freshness', [...control('no-cache, max-age=60'), ['etag', '"a"']], {}],
    ['freshness', control('stale-if-error=0'), {}],
    ['freshness', control('must-revalidate, stale-while-revalidate=60'), {}],
    ['freshness', control('no-cache, stale-if-error=60'), {}],
    ...[400, 401, 403, 405, 414, 421, 451, 501, 599].map((status) => [
      'status',
      control('max-age=60'),
      { status },
    ]),
    ['vary', [...control('max-age=60'), ['vary', 'a, *']], {}],
    ['partial', control('max-age=60'), { status: 206 }],
    ['must-understand', control('max-age=60, must-understand'), { status: 599 }],
    ['authorization', control('max-age=60'), { hasAuthorization: true }],
    [
      'set-cookie',
      [
        ['expires', at(60)],
        ['set-cookie', 'a=b'],
      ],
      {},
    ],
    ['no-store', control('max-age=60'), { directives: new Directives(['no-store']) }],
  ] as [string, Fields, object][])('rejects a response with the reason %s', (why, headers, change) =>
    expect(judge(headers, change)).toEqual({ store: false, why }),
  );
  it.each([
    [60, control('max-age=60'), {}],
    [60, control('max-age=60, no-store, must-understand'), {}],
    [60, control('max-age=60, public'), { hasAuthorization: true }],
    [60, control('s-maxage=60'), { hasAuthorization: true }],
    [60, [...control('s-maxage=60'), ['set-cookie', 'a=b']], {}],
    [0, control('max-age=0, stale-if-error=60'), {}],
  ] as [number, Fields, object][])('stores for %i s', (seconds, headers, change) =>
    expect(judge(headers, change)).toMatchObject({ store: true, lifetime: seconds }),
  );
  it('omits the fields that a qualified directive names', () =>
    expect(judge(control('max-age=60, private="x-user", no-cache="set-cookie"'))).toMatchObject({
      store: true,
      omit: ['x-user', 'set-cookie'],
    }));
});

describe('vary', () => {
  const variant = (names: string[], ...fields: [string, string][]) =>
    variantOf(names, (name) => fields.filter(([field]) => field === name).map(([, value]) => value));
  it('returns sorted distinct names, or * if any member is *', () => {
    expect(
      varyNames([
        ['vary', 'B, a'],
        ['vary', 'A,'],
      ]),
    ).toEqual(['a', 'b']);
    for (const line of ['*', ', *', 'a, *', '*, *']) expect(varyNames([['vary', line]])).toBe('*');
  });
  it('gives only equivalent header values the same variant key', () => {
    expect(variant(['foo'], ['foo', '1, 2'])).toBe(variant(['foo'], ['foo', '1'], ['foo', ' 2 ']));
    expect(variant(['foo'], ['foo', '1, 2'])).not.toBe(variant(['foo'], ['foo', '2, 1']));
    expect(variant(['foo'], ['foo', ''])).not.toBe(variant(['foo']));
    expect(variant(['a', 'b'], ['a', '1'])).not.toBe(variant(['a', 'b'], ['b', '1']));
    expect(variant(['accept-language'], ['accept-language', 'en, De;q=0.5'])).toBe(
      variant(['accept-language'], ['accept-language', 'de; q=0.50 , EN;q=1']),
    );
  });
});

describe('canonicalEncodings', () => {
  it.each([
    [['gzip, deflate, br, zstd'], 'br, gzip'],
    [['BR;q=0.5', 'x, GZIP'], 'br, gzip'],
    [['gzip;q=0, br'], 'br'],
    [['deflate'], ''],
    [[], ''],
  ])('reduces %j to %j', (lines, expected) => expect(canonicalEncodings(lines)).toBe(expected));
  it('selects one variant for all clients that accept neither br nor gzip', () => {
    const of = (...lines: string[]) => variantOf(['accept-encoding'], () => lines);
    expect(of()).toBe(of('identity'));
    expect(of('gzip')).not.toBe(of());
  });
});

describe('validation', () => {
  it('sends both validators to the origin', () =>
    expect(
      revalidationFields([
        ['etag', 'W/"a"'],
        ['last-modified', at(0)],
      ]),
    ).toEqual([
      ['if-none-match', 'W/"a"'],
      ['if-modified-since', at(0)],
    ]));
  it('updates fields from a 304, except those that describe the stored bytes', () =>
    expect(
      freshenedFields(
        [
          ['a', '1'],
          ['b', '1'],
          ['b', '2'],
          ['content-encoding', 'gzip'],
          ['age', '9'],
          ['etag', '"x"'],
        ],
        [
          ['b', '3'],
          ['content-encoding', 'br'],
          ['etag', '"y"'],
          ['c', '4'],
        ],
      ),
    ).toEqual([
      ['a', '1'],
      ['content-encoding', 'gzip'],
      ['etag', '"x"'],
      ['b', '3'],
      ['c', '4'],
      ['age', '0'],
    ]));
});

describe('surrogateKeysOf', () => {
  it('reads Surrogate-Key and Cache-Tag up to the limits', () => {
    expect(
      surrogateKeysOf([
        ['surrogate-key', 'a b  c'],
        ['cache-tag', 'd, e f ,a'],
      ]),
    ).toEqual(['a', 'b', 'c', 'd', 'e f']);
    const many = Array.from({ length: 1000 }, (_, n) => `t${n}`).join(' ');
    expect(surrogateKeysOf([['surrogate-key', `${'x'.repeat(200)} ${many}`]])).toHaveLength(1001);
  });
});

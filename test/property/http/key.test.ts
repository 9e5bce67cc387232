import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Normalization } from '../../../protocol/cluster/charter/charter.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { canonicalHost, canonicalPrefix, canonicalTarget } from '../../../protocol/sites/key.ts';

const PLAIN: Normalization = { dropParameters: [], sortParameters: false, ignoreQuery: false };
const SORTED: Normalization = {
  dropParameters: ['utm_*', 'fbclid'],
  sortParameters: true,
  ignoreQuery: false,
};
const keyOf = (target: string, rule = PLAIN) =>
  canonicalTarget('a.example', target, rule).key.slice('a.example'.length);
const attempt = (target: string, rule = PLAIN): string | undefined => {
  try {
    return keyOf(target, rule);
  } catch (error) {
    if (error instanceof PresageError) return undefined;
    throw error;
  }
};

describe('canonicalTarget', () => {
  it.each([
    ['/', '/'],
    ['/a/./b/../c', '/a/c'],
    ['/a/..', '/'],
    ['/a/.', '/a/'],
    ['/%7euser/%2Fx', '/~user/%2Fx'],
    ['/caf%c3%a9', '/caf%C3%A9'],
    ['/a b"<>'.replace(' ', '%20'), '/a%20b%22%3C%3E'],
    ['/a?x=1&a=2', '/a?x=1&a=2'],
    ['/a?', '/a?'],
    ['/café au lait?é', '/caf%C3%A9%20au%20lait?%C3%A9'],
    ['/a?d=50%&q=%zz&p=a\\b', '/a?d=50%&q=%zz&p=a\\b'],
    ['/a?%"%41', '/a?%%22A'],
    ['/a?%%34%31', '/a?%%341'],
    ['/a?presage-signature=abc&presage-expires=1&x=1', '/a?x=1'],
    ['//double//slash', '//double//slash'],
  ])('normalizes %s to %s', (target, expected) => expect(keyOf(target)).toBe(expected));

  it.each([
    ['/a?b=2&a=1&utm_source=x&fbclid=y&a=0', '/a?a=1&a=0&b=2'],
    ['/a?utm_source=x', '/a'],
  ])('normalizes %s to %s with sortParameters', (target, expected) =>
    expect(keyOf(target, SORTED)).toBe(expected),
  );

  it('drops the query with ignoreQuery', () =>
    expect(keyOf('/a?b=2', { ...PLAIN, ignoreQuery: true })).toBe('/a'));

  it.each([
    '/..',
    '/a/../../b',
    '/%2e%2e/b',
    '/a/%2E%2e/b',
    '/a/.%2e/',
    '/..%2fetc/passwd',
    '/a%2f..%2fb',
    '/a%00',
    '/a%0d%0aSet-Cookie:x',
    '/a%5c..%5cb',
    '/a\\b',
    '/a%',
    '/a%zz',
    '/a#b',
    '/a\tb',
    'a',
    '*',
    '',
  ])('rejects %j', (target) => {
    expect(() => keyOf(target)).toThrow(PresageError);
  });

  it('rejects oversized targets, but not many parameters', () => {
    const code = (target: string) => {
      try {
        keyOf(target);
        return undefined;
      } catch (error) {
        return codeOf(error);
      }
    };
    expect(code(`/${'a'.repeat(9000)}`)).toBe('HTTP_TOO_LARGE');
    expect(code(`/?${'a&'.repeat(300)}`)).toBeUndefined();
  });

  it('detects a query with a signature for the origin', () => {
    expect(canonicalTarget('a', '/a?X-Amz-Signature=1', PLAIN).signed).toBe(true);
    expect(canonicalTarget('a', '/a?x=1', PLAIN).signed).toBe(false);
  });

  const piece = fc.constantFrom(
    'a',
    'B',
    '.',
    '..',
    '/',
    '%2e',
    '%2F',
    '%41',
    '%',
    '%c3%a9',
    '&',
    '=',
    '?',
    '"',
    '~',
    '+',
    '',
  );
  const targets = fc.array(piece, { maxLength: 24 }).map((parts) => `/${parts.join('')}`);

  it('returns keys that are already canonical and have no dot segments', () =>
    fc.assert(
      fc.property(targets, fc.constantFrom(PLAIN, SORTED), (target, rule) => {
        const once = attempt(target, rule);
        if (once === undefined) return;
        expect(keyOf(once, rule)).toBe(once);
        expect(
          once
            .split('?')[0]!
            .split('/')
            .some((part) => part === '.' || part === '..'),
        ).toBe(false);
        expect(/[^!-~]/.test(once)).toBe(false);
      }),
      { numRuns: 2000 },
    ));

  it('returns the same key for all encodings of a path', () =>
    fc.assert(
      fc.property(fc.stringMatching(/^[a-z0-9~._-]{1,12}$/), fc.boolean(), (name, upper) => {
        fc.pre(name !== '.' && name !== '..');
        const escaped = [...name]
          .map((char) => `%${char.charCodeAt(0).toString(16).padStart(2, '0')}`)
          .map((text) => (upper ? text.toUpperCase() : text))
          .join('');
        expect(keyOf(`/x/../${escaped}`)).toBe(keyOf(`/${name}`));
      }),
      { numRuns: 500 },
    ));

  it('ignores the order of distinct parameters with sortParameters', () =>
    fc.assert(
      fc.property(
        fc
          .uniqueArray(fc.stringMatching(/^[a-z]{1,6}$/), { maxLength: 8 })
          .chain((names) =>
            fc.tuple(
              fc.constant(names),
              fc.shuffledSubarray(names, { minLength: names.length, maxLength: names.length }),
            ),
          ),
        ([names, shuffled]) => {
          const query = (list: string[]) => list.map((name) => `${name}=1`).join('&');
          expect(keyOf(`/a?${query(shuffled)}`, SORTED)).toBe(keyOf(`/a?${query(names)}`, SORTED));
        },
      ),
    ));

  it('throws only PresageError for arbitrary text', () =>
    fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (text) => {
        attempt(text);
        attempt(`/${text}`, SORTED);
      }),
    ));
});

describe('canonicalPrefix', () => {
  const dropping = { ...SORTED, sortParameters: false };

  it.each([
    ['/caf%c3%a9/', '/caf%C3%A9/', PLAIN],
    ['/café/sp ace/%7e', '/caf%C3%A9/sp%20ace/~', PLAIN],
    ['/x/../dots/', '/dots/', PLAIN],
    ['/a/.', '/a/.', PLAIN],
    ['/caf%c3%a', '/caf%C3%A', PLAIN],
    ['/a?utm_x=1&id=%37', '/a?id=7', dropping],
    ['/a?id=7&fbclid=', '/a?id=7', dropping],
    ['/a?b=2', '/a?', SORTED],
  ])('spells %s as keys do: %s', (text, expected, rule) =>
    expect(canonicalPrefix('', text, rule)).toBe(expected),
  );

  it.each(['/a%zz', '/../a', '/a%0', '/a?utm_source='])('refuses %s, with which no key can begin', (text) =>
    expect(() => canonicalPrefix('', text, dropping)).toThrow(PresageError),
  );
});

describe('canonicalHost', () => {
  it.each([
    ['EXAMPLE.com', 'example.com'],
    ['example.com:80', 'example.com'],
    ['example.com.', 'example.com'],
    ['example.com:8080', 'example.com:8080'],
    ['[2001:DB8::1]:80', '[2001:db8::1]'],
    ['127.0.0.1:', '127.0.0.1'],
  ])('normalizes %s to %s', (given, expected) => expect(canonicalHost(given, 80)).toBe(expected));
  it.each([
    '',
    'a b',
    'a..b',
    'user@host',
    'a/b',
    'a:99999',
    'a:0',
    'a,b',
    '[::1',
    'a\r\nb',
    '.',
    'x'.repeat(64),
  ])('rejects %j', (given) => expect(() => canonicalHost(given, 80)).toThrow(PresageError));
});

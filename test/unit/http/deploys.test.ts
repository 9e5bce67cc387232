import { describe, expect, it } from 'vitest';
import { importsOf } from '../../../node/http/formats/scripts.ts';
import { cachePolicyOf } from '../../../node/http/semantics/cache-policy.ts';
import { isVersionedCode } from '../../../node/http/semantics/removals.ts';

describe('maxLifetime of 30 s', () => {
  it.each([
    ['s-maxage=31536000', 0, 30, 0],
    ['s-maxage=10, stale-while-revalidate=31535990', 0, 10, 20],
    ['max-age=600', 100, 130, 0],
    ['no-cache', 0, 0, 0],
  ])('turns %s at the age %d into %d s, and %d s while revalidating', (control, age, fresh, stale) => {
    const headers = Object.entries({ 'cache-control': control, age: String(age) });
    const rule = { maxLifetime: 30_000, heuristic: undefined, sharesCookies: false };
    const { lifetimeMs, limits } = cachePolicyOf({ status: 200, headers }, rule, 0);
    expect([lifetimeMs / 1000, limits.whileRevalidate]).toEqual([fresh, stale]);
  });
});

describe('Versioned code', () => {
  it.each([
    ['/assets/view-abcd_fgh.js', true],
    ['/js/view-B3xk_9aQ.js', true],
    ['/static/js/453.8ab44547.chunk.js', true],
    ['/_next/static/chunks/a.js?dpl=1', true],
    ['/js/jquery.validate.js', false],
    ['/js/Calendar.js', false],
    ['/sw.js?v=0123abcd.js', false],
  ])('%s: %s', (path, expected) => expect(isVersionedCode(`h${path}`)).toBe(expected));

  it('is found in a script, wherever its pieces end', async () => {
    const script = Buffer.from('l("static/chunks/b.js"); import(`../c.js`); "Node.js"; "src/d.js"');
    const pieces = [...script].map((byte) => Uint8Array.of(byte));
    expect(await importsOf('http://h/_next/static/chunks/a.js', pieces)).toEqual([
      'http://h/_next/static/chunks/b.js',
      'http://h/_next/static/c.js',
    ]);
  });
});

import { describe, expect, it } from 'vitest';
import { widenedFor } from '../../../node/http/semantics/offered-codings.ts';
import { FACTS, variantFor } from '../../../node/http/semantics/variants.ts';
import { variantOf } from '../../../node/http/semantics/vary.ts';
import type { Key16, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { Names } from '../../../protocol/sites/resources.ts';

describe('Cost of Vary', () => {
  it('reads a header once, however many variants are compared', () => {
    const read: string[] = [];
    const lines = (name: string) => (read.push(name) ? ['de'] : []);
    for (let variant = 0; variant < 32; variant += 1) variantOf(['accept-language'], lines);
    expect(read.filter((name) => name === 'accept-language')).toHaveLength(1);
  });

  it.each(['br, gzip', 'gzip'])(
    'hashes the cookies of a client that accepts %s once for all variants',
    (coding) => {
      const request: Record<string, string[]> = { cookie: ['session=1'], 'accept-encoding': [coding] };
      let hashes = 0;
      const lines = (name: string) => {
        if (name === FACTS.secret) hashes += 1;
        return request[name] ?? [];
      };
      const stored = {
        status: 200,
        offer: 'br, gzip',
        coding: 'gzip',
        headers: [['vary', 'Cookie']],
      } as const;
      const keyOf = () => variantFor(widenedFor(stored, lines), stored);
      const keys = new Set(Array.from({ length: 32 }, keyOf));
      expect([keys.size, hashes]).toEqual([1, 1]);
      request[FACTS.token] = ['Bearer 2'];
      expect(keys).not.toContain(keyOf());
    },
  );

  it.each([
    ['is long', `z;q=0.1, ${'a'.repeat(1_024)}`],
    ['has many members', `${'z;q=0.1, '.repeat(32)}a`],
  ])('does not sort a header that %s', (_, value) => {
    expect(variantOf(['accept-language'], () => [value])).toContain(value);
  });
});

describe('Names', () => {
  it('keeps fewer names with a smaller demand history', () => {
    const names = new Names(1 / 8);
    for (let n = 0; n < 13_000; n += 1)
      names.learn(`${n}` as Key16, { key: 'x' as ResourceKey, site: 'a' as SiteId });
    expect(['0', '12999'].filter((id) => names.get(id as Key16))).toEqual(['12999']);
  });

  it('evicts long names early, and keeps the short ones', () => {
    const names = new Names();
    const learn = (id: string, length: number) =>
      names.learn(id as Key16, { key: 'x'.repeat(length) as ResourceKey, site: 'a' as SiteId });
    learn('short', 20);
    for (let n = 0; n < 10_000; n += 1) learn(`${n}`, 2_000);
    learn('huge', 7_900);
    expect(['short', '0', '9999', 'huge'].filter((id) => names.get(id as Key16))).toEqual(['short', '9999']);
  });
});

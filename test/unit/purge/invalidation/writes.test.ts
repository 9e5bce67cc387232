import { describe, expect, it } from 'vitest';
import type { Purge } from '../../../../protocol/purge/invalidation/purge.ts';
import type { PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import { prefix, purgeAt, purgesOf, resource, SITE, url } from './pops.ts';

describe('A purge', () => {
  const SPELLINGS = ['a/@s/n', 'a/@s%2Fn', 'a/%40s%2Fn'];
  const READINGS = [
    'a/b/c',
    'a//b/c',
    'a/b//c',
    'a/b;x/c',
    'a/b/c;y',
    'a/b%3Bx%2Fc',
    'a/b;x%2Fy/c',
    'a/b%252Fc',
  ];

  it.each<readonly [PurgeScope, string[]]>([
    ...SPELLINGS.map((key) => [url(key), SPELLINGS] as const),
    [prefix('a/%40s%2F'), SPELLINGS],
    [prefix('a/@s/'), SPELLINGS],
    ...READINGS.map((key) => [url(key), READINGS] as const),
    ...['a/b/', 'a//b//', 'a/b;z/'].map((start) => [prefix(start), READINGS] as const),
    [prefix('a/;x'), ['a/;xy', 'a//;x']],
    [prefix('a/x[y/'), ['a/x[y/z', 'a/x%5By/z']],
    [prefix('a/x%5By/'), ['a/x[y/z', 'a/x%5By/z']],
  ])('of %j matches all spellings', (scope, keys) => {
    for (const soft of [false, true]) {
      const here = purgesOf(1);
      purgeAt(here, scope, { soft });
      for (const key of keys) {
        const one = resource(key);
        expect(here.covers(new Map(), one), key).toBe(soft ? 'stale' : 'gone');
        expect(here.covers(here.fenceAt(here.ordinal, here.handle(one)), one), key).toBe('valid');
      }
      expect(here.covers(new Map(), resource('a/%2540s/n'))).toBe('valid');
    }
  });
});

describe('A write that no purge covers', () => {
  const upload = { isCreated: true, namesHash: true };

  it.each([
    ['may have changed any response of a peer', [{ isCreated: true }], [200, 206, 404]],
    ['cannot have changed the content of a new URL that names its hash', [upload], [404]],
    ['may have deleted such a URL', [upload, { namesHash: true }], [200, 206, 404]],
  ])('%s', (_, writes, expected) => {
    const [here, blob] = [purgesOf(1), resource('a/blob')];
    const hashes = here.hashesOf(SITE)!;
    for (const write of writes)
      here.writes.watch({ hashes, target: hashes.url(blob.key16), soft: true, at: 0, ...write });
    const isStale = (status: number) => here.covers(new Map(), { ...blob, status }) === 'stale';
    expect([200, 206, 404].filter(isStale)).toEqual(expected);
  });
});

describe('The purges of writes', () => {
  it('take at most half of what an issuer keeps, and a soft purge of the site makes room', () => {
    const here = purgesOf(1, 100);
    const issue = (purge: Purge | undefined) => {
      for (const notice of here.ledger.prepare(here.name, purge ? [purge] : [], 1)) here.ledger.apply(notice);
    };
    for (let file = 0; file < 200; file += 1)
      for (const purge of here.purgesFor(SITE, url(`a/${file}`), false)) issue(here.fitting(purge));
    expect(here.size).toBe(50);
    const site = here.siteToCompact();
    issue(site && { target: site.all, soft: true });
    expect([here.size, here.siteToCompact()]).toEqual([26, undefined]);
  });
});

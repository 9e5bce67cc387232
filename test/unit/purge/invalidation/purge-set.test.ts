import { describe, expect, it } from 'vitest';
import { signNotice } from '../../../../protocol/purge/notices/notice.ts';
import { OTHER_SITE, prefix, purgeAt, purgesOf, resource, SITE, tag, url } from './pops.ts';

describe('Purge fences', () => {
  it('invalidate only responses that were requested before a purge of their URL', () => {
    const here = purgesOf(1);
    const page = resource('a.example/page');
    const before = here.fenceAt(here.ordinal, here.handle(page));
    const begun = here.ordinal;
    purgeAt(here, url('a.example/page'));
    const after = here.fenceAt(here.ordinal, here.handle(page));
    expect(here.covers(before, page)).toBe('gone');
    expect(here.covers(after, page)).toBe('valid');
    // The fence of a fetch that spans a purge is taken at the start of the fetch.
    expect(here.covers(here.fenceAt(begun, here.handle(page)), page)).toBe('gone');
    expect(here.covers(before, resource('a.example/other'))).toBe('valid');
  });

  it('yield stale after a soft purge, unless there is also a hard one', () => {
    const here = purgesOf(1);
    const page = resource('a.example/page');
    const fresh = here.fenceAt(here.ordinal, here.handle(page));
    purgeAt(here, url('a.example/page'), { soft: true, time: 10 });
    expect(here.covers(fresh, page)).toBe('stale');
    const between = here.fenceAt(here.ordinal, here.handle(page));
    purgeAt(here, url('a.example/page'), { time: 20 });
    expect(here.covers(fresh, page)).toBe('gone');
    expect(here.covers(between, page)).toBe('gone');
    purgeAt(here, url('a.example/page'), { soft: true, time: 30 });
    expect(here.covers(fresh, page)).toBe('gone');
    expect(here.size).toBe(2);
  });

  it('match surrogate keys and prefixes only within their site', () => {
    const here = purgesOf(1);
    const red = resource('a.example/img/red.png', ['colour', 'red']);
    const green = resource('a.example/img/green.png', ['colour']);
    const alien = resource('a.example/img/red.png', ['red'], OTHER_SITE);
    const none = new Map();
    purgeAt(here, tag('red'));
    expect([red, green, alien].map((r) => here.covers(none, r))).toEqual(['gone', 'valid', 'valid']);
    purgeAt(here, prefix('a.example/img/gr'));
    expect([red, green, alien].map((r) => here.covers(none, r))).toEqual(['gone', 'gone', 'valid']);
    const later = here.fenceAt(here.ordinal, here.handle(red));
    expect(here.covers(later, red)).toBe('valid');
    purgeAt(here, prefix(''), { site: OTHER_SITE, time: 99 });
    expect(here.covers(none, alien)).toBe('gone');
    expect(here.covers(later, red)).toBe('valid');
  });

  it('consider only the purges after a given ordinal', () => {
    const here = purgesOf(1);
    const handle = here.handle(resource('a.example/p', ['t']));
    purgeAt(here, tag('t'));
    const since = here.ordinal;
    expect(here.check(new Map(), handle, since)).toBe('valid');
    purgeAt(here, prefix('a.ex'), { soft: true, time: 5 });
    expect(here.check(new Map(), handle, since)).toBe('stale');
    expect(here.check(new Map(), handle)).toBe('gone');
  });

  it('treat content of an unknown site as stale', () => {
    const here = purgesOf(1);
    const stranger = { ...resource('x/'), site: 'nowhere' as typeof SITE };
    expect(here.covers(new Map(), stranger)).toBe('stale');
    expect(() => here.purgesFor(stranger.site, url('x/'), false)).toThrow(/no site/);
  });
});

describe('A purge notice', () => {
  it('reveals no site, surrogate key or path', () => {
    const here = purgesOf(1);
    for (const scope of [url('secret.example/x'), tag('secret'), prefix('secret.example/')]) {
      const { bytes } = purgeAt(here, scope, { time: Date.now() });
      expect(Buffer.from(bytes).toString('latin1')).not.toMatch(/secret|shop/);
    }
  });

  it('refuses scopes that are empty or too long', () => {
    const here = purgesOf(1);
    expect(() => here.purgesFor(SITE, tag(''), false)).toThrow();
    expect(() => here.purgesFor(SITE, tag('x'.repeat(16_385)), false)).toThrow();
    expect(() => here.purgesFor(SITE, prefix('x'.repeat(8193)), false)).toThrow();
  });
});

describe('PurgeSet', () => {
  it('keeps one purge per scope, and purges a whole site rather than exceed its bound', () => {
    const here = purgesOf(1, 100);
    for (let i = 0; i < 1_000; i += 1) purgeAt(here, url('a/same'), { time: i });
    expect(here.size).toBe(1);
    for (let i = 0; i < 1_000; i += 1) purgeAt(here, url(`a/${i}`), { time: 2_000 + i });
    expect(here.size).toBeLessThanOrEqual(101);
    for (const i of [0, 1, 500, 999]) expect(here.covers(new Map(), resource(`a/${i}`))).toBe('gone');
    const there = purgesOf(2);
    for (const purge of here.ledger.list()) there.ledger.apply(purge);
    expect(there.ledger.digest()).toEqual(here.ledger.digest());
  });

  it('rejects purges above the limit that an honest issuer observes', () => {
    const here = purgesOf(1);
    const template = purgeAt(purgesOf(2), url('x/'));
    const sign = () => new Uint8Array(64);
    let refused = 0;
    for (let i = 0; i < 32_770; i += 1) {
      const scope = i.toString(16).padStart(32, '0');
      try {
        const body = { soft: false, target: { ...template.body.target, scope } };
        const purge = signNotice({ issuer: template.issuer, seq: i + 10, body }, here, sign);
        here.checkLimits(purge, 0);
        here.ledger.apply(purge);
      } catch {
        refused += 1;
      }
    }
    expect(refused).toBe(2);
  });
});

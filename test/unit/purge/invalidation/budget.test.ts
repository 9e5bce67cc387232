import { describe, expect, it } from 'vitest';
import { codeOf } from '../../../../protocol/core/errors.ts';
import { decodePurge, encodePurge, type PurgeNotice } from '../../../../protocol/purge/invalidation/purge.ts';
import type { PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import { NoticeValidator } from '../../../../protocol/purge/notices/validator.ts';
import { popOf, prefix, purgeAt, purgesOf, resource, SITE, tag, url } from './pops.ts';

const [SELF, PEER, OTHER] = [popOf(1), popOf(2), popOf(3)];
const times = <T>(length: number, make: (n: number) => T): T[] => Array.from({ length }, (_, n) => make(n));

/** A PoP that receives purges whose signatures have been verified. */
function receiver(isCertified = true) {
  const purges = purgesOf(1);
  const validator = new NoticeValidator({
    ledger: purges.ledger,
    verify: () => true,
    certified: () => isCertified,
  });
  let last = 0;
  const accepts = (scope: PurgeScope, now = 0, issuer = PEER, seq = ++last): boolean => {
    const [body] = purges.purgesFor(SITE, scope, false);
    const notice = { issuer, seq, kind: 'purge', body, id: seq.toString(16) } as PurgeNotice;
    return (
      validator.accept([notice], now, (error) => expect(codeOf(error)).toBe('PURGE_LIMITED')).known.length > 0
    );
  };
  return { purges, accepts };
}

describe('Purge budget', () => {
  it.each([
    ['URLs', (n: number) => url(`a/${n}`)],
    ['prefixes', (n: number) => prefix(`a/${n}/`)],
    ['one surrogate key', () => tag('news')],
  ])('allows 10,000 purges of %s in a row', (_name, scopeOf) => {
    const { accepts } = receiver();
    expect(times(10_000, (n) => accepts(scopeOf(n), 0, SELF))).not.toContain(false);
  });

  it.each(['', 'a.example/'])('limits a peer that purges the prefix "%s" every 30 ms', (text) => {
    const { accepts, purges } = receiver();
    expect(times(133, (n) => accepts(prefix(text), 30 * n)).filter(Boolean)).toHaveLength(18);
    expect(purges.overBudget(4_000)).toEqual([PEER]);
    expect([accepts(url('a/1'), 4_000), accepts(prefix(text), 4_000, OTHER)]).toEqual([true, true]);
    expect(purges.overBudget(70_000)).toEqual([]);
  });

  it('limits a peer that alternates between wide prefixes', () => {
    const { accepts } = receiver();
    const accepted = times(3_000, (n) => accepts(prefix('a.example/'.slice(0, n % 10)), 100 * n));
    expect(accepted.slice(-100).filter(Boolean).length).toBeLessThan(20);
  });

  it('refuses to issue an eleventh purge of one prefix within a second', () => {
    const purges = purgesOf(1);
    times(10, () => purgeAt(purges, prefix('')));
    expect(() => purgeAt(purges, prefix(''))).toThrow(/budget/);
    expect(() => purgeAt(purges, prefix(''), { time: 1_001 })).not.toThrow();
  });

  it('gives all issuers without a certificate one budget', () => {
    const { accepts } = receiver(false);
    expect(times(30, (n) => accepts(prefix(''), 0, popOf(10 + n))).filter(Boolean)).toHaveLength(15);
  });

  it('does not charge an issuer for replays of its old purges', () => {
    const { accepts } = receiver();
    accepts(prefix(''), 0, PEER, 100);
    times(50, (n) => accepts(prefix(''), 0, PEER, n));
    expect(accepts(prefix(''), 0, PEER, 101)).toBe(true);
  });

  it('purges the site only once when concurrent purges exceed the number that is kept', () => {
    const purges = purgesOf(1, 5);
    times(5, (n) => purgeAt(purges, url(`a/${n}`)));
    expect(times(64, (n) => purges.purgesFor(SITE, url(`b/${n}`), false)).flat()).toHaveLength(65);
  });
});

describe('Purges of prefixes with many lengths', () => {
  it('cost a bounded number of hashes for a new response, and one for each later purge', () => {
    const { accepts, purges } = receiver();
    times(3_000, (n) => accepts(prefix('x'.repeat(n + 1)), 1_000 * n));
    const handle = purges.handle(resource(`a/${'y'.repeat(3_000)}`));
    expect(purges.check(new Map(), handle)).toBe('valid');
    const { ordinal, prefixHashes } = purges;
    expect(prefixHashes).toBe(284);
    accepts(prefix('b/'));
    expect(purges.check(new Map(), handle, ordinal)).toBe('valid');
    expect(purges.prefixHashes).toBe(prefixHashes + 1);
  });

  it('still match when they are shortened', () => {
    const purges = purgesOf(1);
    const { body } = purgeAt(purges, prefix('x'.repeat(333)));
    expect(purges.covers(new Map(), resource('x'.repeat(400)))).toBe('gone');
    expect(() => decodePurge(encodePurge({ ...body, target: { ...body.target, length: 333 } }))).toThrow(
      /shortened/,
    );
  });
});

import { describe, expect, it } from 'vitest';
import { verifyByPop } from '../../../../protocol/cluster/membership/pop-key.ts';
import { unverifiedOf, verifyNotice } from '../../../../protocol/purge/notices/notice.ts';
import { purgeAt, purgesOf, tag, url } from '../invalidation/pops.ts';

describe('Ledger', () => {
  it('issues increasing sequence numbers even if the clock is set back', () => {
    const here = purgesOf(1);
    const first = purgeAt(here, url('a/'), { time: 1_000 });
    const second = purgeAt(here, url('b/'), { time: 500 });
    expect([first.seq, second.seq]).toEqual([1_000, 1_001]);
    const reborn = purgesOf(1);
    expect(reborn.ledger.apply(second)).toEqual([]);
    expect(purgeAt(reborn, url('c/'), { time: 2 }).seq).toBe(1_002);
  });

  it('applies a notice once, and not after one that has replaced it', () => {
    const [here, there] = [purgesOf(1), purgesOf(2)];
    const first = purgeAt(there, url('a/'), { time: 1 });
    const second = purgeAt(there, url('a/'), { time: 2 });
    expect(here.ledger.apply(first)).toEqual([]);
    expect(here.ledger.apply(first)).toBeUndefined();
    expect(here.ledger.apply(second)).toEqual([first]);
    expect(here.ledger.apply(first)).toBeUndefined();
    expect([...here.ledger.list()]).toEqual([second]);
    expect(here.ledger.differing(there.ledger.digest())).toEqual([]);
  });
});

describe('verifyNotice', () => {
  it('rejects a notice that was altered or signed by another PoP', () => {
    const { ledger } = purgesOf(3);
    const notice = purgeAt(purgesOf(1), tag('x'), { soft: true });
    expect(ledger.read(unverifiedOf(notice))).toEqual(notice);
    expect(() => verifyNotice(notice, verifyByPop)).not.toThrow();
    const { signature } = purgeAt(purgesOf(2), tag('x'), { soft: true });
    expect(() => verifyNotice({ ...notice, signature }, verifyByPop)).toThrow(/not signed/);
    for (let at = 0; at < notice.bytes.length; at += 1) {
      const changed = notice.bytes.slice();
      changed[at] = changed[at]! ^ 1;
      expect(() => verifyNotice(ledger.read([changed, notice.signature]), verifyByPop)).toThrow();
    }
  });
});

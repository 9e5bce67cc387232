import { describe, expect, it } from 'vitest';
import { verifyByPop } from '../../../protocol/cluster/membership/pop-key.ts';
import { Absence } from '../../../protocol/purge/notices/absence.ts';
import { Ledger } from '../../../protocol/purge/notices/ledger.ts';
import { type Notice, noticeSigner, unverifiedOf } from '../../../protocol/purge/notices/notice.ts';
import { Notices } from '../../../protocol/purge/notices/notices.ts';
import {
  isInZone,
  MAX_TEXT_RECORDS,
  TEXT_RECORD_LIFE_MS,
  TextRecords,
  textRecord,
} from '../../../protocol/routing/text-record.ts';
import { keyOf, popOf } from '../purge/invalidation/pops.ts';

const NAME = '_acme-challenge.cdn.example';
const NOW = 1_000_000;
const [A, B, C] = [popOf(1), popOf(2), popOf(3)];

/** The short-lived records of one PoP, and the view that its DNS server has of them. */
class Pop {
  readonly texts = new TextRecords();
  readonly ledger: Ledger;
  /** Expiry by name and value. */
  readonly answered = new Map<string, number>();

  constructor(n: number) {
    this.ledger = new Ledger({ self: popOf(n), sign: noticeSigner(keyOf(n)), kinds: [this.texts] });
    this.texts.watch(({ name, value, expiresAt }) => void this.answered.set(`${name} ${value}`, expiresAt));
  }

  set(value: string, lifeMs = 60_000, name = NAME, now = NOW): Notice {
    const [notice] = this.ledger.prepare('text', [textRecord({ name, value, expiresAt: now + lifeMs })], now);
    this.ledger.apply(notice!);
    return notice!;
  }
}

describe('TextRecords', () => {
  it('passes existing and new records to a watcher', () => {
    const pop = new Pop(1);
    pop.set('one');
    const later: string[] = [];
    const unwatch = pop.texts.watch(({ value }) => later.push(value));
    pop.set('two');
    unwatch();
    pop.set('three');
    expect(later).toEqual(['one', 'two']);
    expect(pop.answered.size).toBe(3);
  });

  it('keeps the latest expiry, whatever the order and wherever a record is set', () => {
    const [a, b] = [new Pop(1), new Pop(2)];
    const notices = [a.set('x', 10_000), a.set('x', 30_000), a.set('x', 20_000), b.set('x', 5_000)];
    for (const order of [notices, [...notices].reverse()]) {
      const pop = new Pop(3);
      for (const notice of order) pop.ledger.apply(notice);
      expect(pop.answered).toEqual(new Map([[`${NAME} x`, NOW + 30_000]]));
      expect(pop.ledger.size).toBe(2);
    }
  });

  it('forgets a record when it expires', () => {
    const pop = new Pop(1);
    const [short, long] = [pop.set('short', 1_000), pop.set('long', 2_000)];
    expect(pop.ledger.expire(NOW + 999)).toEqual([]);
    expect(pop.ledger.expire(NOW + 1_000)).toEqual([short]);
    expect([...pop.ledger.list()]).toEqual([long]);
  });

  it('forgets a record that was set while the clock was years ahead', () => {
    const pop = new Pop(1);
    const record = pop.set('x', 1_000);
    expect(pop.ledger.expire(NOW - 60_000)).toEqual([]);
    expect(pop.ledger.expire(NOW - 3_650 * 86_400_000)).toEqual([record]);
  });

  it('rejects records that have expired or would live too long', () => {
    const pop = new Pop(1);
    expect(() => pop.set('x', 0)).toThrow(expect.objectContaining({ code: 'WIRE_STALE' }));
    expect(() => pop.set('x', 2 * TEXT_RECORD_LIFE_MS)).toThrow(
      expect.objectContaining({ code: 'WIRE_FUTURE' }),
    );
    expect(pop.texts.size).toBe(0);
  });

  it('limits the values of a name and the records of a PoP', () => {
    const tooMany = expect.objectContaining({ code: 'WIRE_TOO_MANY' });
    const pop = new Pop(1);
    for (let i = 0; i < 16; i += 1) pop.set(`v${i}`);
    expect(() => pop.set('one too many')).toThrow(tooMany);
    // Renewing a record does not count against the limit.
    pop.set('v0', 90_000);
    for (let i = 16; i < MAX_TEXT_RECORDS / 4; i += 1) pop.set('x', 60_000, `n${i}.cdn.example`);
    expect(() => pop.set('x', 60_000, 'other.cdn.example')).toThrow(tooMany);
    const theirs = new Pop(2).set('x', 60_000, 'other.cdn.example');
    expect(() => pop.texts.checkLimits(theirs as never, NOW)).not.toThrow();
  });
});

describe('textRecord', () => {
  it('accepts a name in any case, with or without the final dot', () => {
    const record = textRecord({ name: '_ACME-challenge.CDN.example.', value: 'x', expiresAt: 5 });
    expect(record).toEqual({ name: NAME, value: 'x', expiresAt: 5 });
  });

  it.each([
    ['a space', 'with space.cdn.example', 'x'],
    ['a long label', `${'a'.repeat(64)}.cdn.example`, 'x'],
    ['a long value', NAME, 'x'.repeat(513)],
    ['a value with many bytes', NAME, 'ü'.repeat(257)],
  ])('rejects %s', (_what, name, value) => {
    expect(() => textRecord({ name, value, expiresAt: 5 })).toThrow(
      expect.objectContaining({ code: 'RPC_PARAMS' }),
    );
  });
});

describe('isInZone', () => {
  it('compares whole labels', () => {
    const zones = ['cdn.example.', 'CDN.example', 'example', '.'];
    expect(zones.map((zone) => isInZone(NAME, zone))).toEqual([true, true, true, true]);
    expect(isInZone('evilcdn.example', 'cdn.example.')).toBe(false);
  });
});

describe('Notices with text records', () => {
  it('accepts a record only if its issuer has a valid certificate', () => {
    const pop = new Pop(1);
    const machine = new Notices({
      ledger: pop.ledger,
      standalone: false,
      absence: new Absence(false),
      unwritten: [],
      verify: verifyByPop,
      certified: (one) => one === A || one === B,
      roster: () => [],
    });
    const notices = [new Pop(2).set('certified'), new Pop(3).set('uncertified')].map(unverifiedOf);
    const effects = machine.step(
      { type: 'request', token: 1, from: B, call: { type: 'push', notices } },
      NOW,
    );
    expect(effects).toContainEqual(expect.objectContaining({ type: 'fault', code: 'PEER_UNKNOWN', from: B }));
    expect([...pop.answered.keys()]).toEqual([`${NAME} certified`]);
    expect(pop.ledger.differing([])).not.toContain(C);
  });
});

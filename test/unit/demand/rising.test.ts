import { expect, test } from 'vitest';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { BURST_REPORTS_MAX, BURST_TOPIC } from '../../../protocol/replication/burst-report.ts';

const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

test('burst reports survive encoding, up to the limit per message', () => {
  const reports = Array.from({ length: 40 }, (_, n) => ({ key16: key(n), size: 100_000, expected: n }));
  const { encode, decode, maxBytes } = BURST_TOPIC.message;
  const encoded = encode(reports);
  expect(decode(encoded)).toEqual(reports.slice(0, BURST_REPORTS_MAX));
  expect(encoded.length).toBeLessThanOrEqual(maxBytes);
  expect(() => decode(encoded.slice(1))).toThrowError(/./);
});

test('rendezvous spreads keys evenly and moves only those of a removed candidate', () => {
  const pops = Array.from({ length: 10 }, (_, i) => `pop-${i}`);
  const counts = new Map<string, number>();
  for (let n = 0; n < 10_000; n += 1) {
    const ranked = rendezvous(key(n), pops);
    const without = rendezvous(
      key(n),
      pops.filter((pop) => pop !== 'pop-3'),
    );
    expect(without).toEqual(ranked.filter((pop) => pop !== 'pop-3'));
    counts.set(ranked[0]!, (counts.get(ranked[0]!) ?? 0) + 1);
  }
  for (const pop of pops) expect(Math.abs(counts.get(pop)! - 1000)).toBeLessThan(150);
});

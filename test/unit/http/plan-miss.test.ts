import { describe, expect, it } from 'vitest';
import type { UrlRecord } from '../../../node/http/fills/url-records.ts';
import { type MissedRequest, planMiss } from '../../../node/http/misses/plan-miss.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';

const NOW = 1_000_000;
const PLAIN: MissedRequest = {
  method: 'GET',
  range: 'none',
  isConditional: false,
  unknownPart: '',
  isStripped: false,
  stale: undefined,
  needsOwn: false,
  isCutOff: false,
  hasAskedPeers: false,
};
const stale = { showsEachChange: true, isSpent: false };
const [range, pastEnd, conditional] = [
  { range: 'some' },
  { range: 'past-end' },
  { isConditional: true },
] as const;

function personal(agoMs: number, unknownPart = '', unlocks = true): UrlRecord {
  const record = { notReusable: new BoundedMap<string, { at: number; until: number; unlocks: boolean }>(1) };
  record.notReusable.set(unknownPart, { at: NOW - agoMs, until: NOW - agoMs + 3_600_000, unlocks });
  return record;
}

const growing = (size: number): UrlRecord => ({
  unsliced: 'fetch',
  growth: {
    bucket: new TokenBucket({ perSecond: 1, burst: 1 }, NOW),
    last: { turn: 1, size },
    growsUntil: NOW + 1,
  },
});

describe('planMiss', () => {
  it.each<[string, Partial<MissedRequest>, UrlRecord, string]>([
    ['a new URL', {}, {}, 'client collapses asksPeers'],
    ['conditions for a new URL', conditional, {}, 'client collapses asksPeers'],
    ['HEAD for a tag', { method: 'HEAD' }, {}, 'resolution collapses asksPeers'],
    ['an expired response', { stale }, {}, 'client collapses revalidates'],
    [
      'one that no 304 can renew',
      { stale: { ...stale, isSpent: true } },
      {},
      'client collapses asksPeers revalidates',
    ],
    ['a URL that was just missing', {}, personal(1, '', false), 'client collapses asksPeers'],
    ['a URL that was just personal', {}, personal(1), 'client'],
    ['its conditions', conditional, personal(1), 'proxy'],
    ['its range', range, personal(1), 'proxy'],
    ['a poll, minutes later', conditional, personal(120_000), 'client asksPeers isNarrowed'],
    ['that URL after an hour', {}, personal(3_600_000), 'client asksPeers'],
    ['a URL that was personal for an API key', {}, personal(1, 'key'), 'client collapses asksPeers'],
    ['that key', { unknownPart: 'key' }, personal(1, 'key'), 'client'],
    ['a first range', range, {}, 'range collapses asksPeers isNarrowed'],
    ['a range of an expired file', { ...range, stale }, {}, 'client collapses revalidates'],
    ['a range of a file in one piece', range, { unsliced: 'fetch' }, 'client collapses asksPeers'],
    ['a range of a file that is passed', range, { unsliced: 'pass' }, 'range asksPeers isNarrowed'],
    ['a range of a short log', range, growing(1_000), 'client collapses'],
    ['a range of a long log', range, growing(9e6), 'range collapses isNarrowed'],
    ['a range past the end', { ...pastEnd, stale }, {}, 'growth collapses revalidates isNarrowed'],
    [
      'the same, by date',
      { ...pastEnd, stale: { ...stale, showsEachChange: false } },
      {},
      'growth collapses isNarrowed',
    ],
    ['another variant than the peers had', { hasAskedPeers: true }, {}, 'client collapses'],
    ['a failure of the first request', { needsOwn: true }, {}, 'client'],
  ])('plans %s', (_, request, record, expected) => {
    const plan = planMiss({ ...PLAIN, ...request }, record, NOW);
    const words =
      plan === 'proxy'
        ? [plan]
        : Object.entries(plan).map(([name, value]) => (value === true ? name : value));
    expect(words.filter(Boolean).join(' ')).toBe(expected);
  });
});

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { DEPTH_MAX } from '../../../protocol/core/slices.ts';
import {
  type ClientBits,
  clientsOf,
  fitSummary,
  SUMMARY_TOPIC,
  type Summary,
  summaryBytesMax,
  validateSummary,
} from '../../../protocol/demand/summary.ts';

const POP = `12D3KooW${'A'.repeat(44)}` as PopId;
const uint32 = fc.integer({ min: 0, max: 0xffffffff });
const key16 = fc
  .uint8Array({ minLength: 16, maxLength: 16 })
  .map((bytes) => Buffer.from(bytes).toString('hex') as Key16);

const file = fc.record({
  key16,
  site: fc.constantFrom('one', 'two').map((site) => site as SiteId),
  size: fc.integer({ min: 0, max: 2 ** 40 }),
  kind: fc.integer({ min: 0, max: 9 }),
  group: fc.integer({ min: 0, max: 0xffff }),
  clients: fc.tuple(uint32, uint32),
  regions: fc.uniqueArray(
    fc.record({
      region: fc.constantFrom('eu', 'us', 'asia').map((region) => region as RegionId),
      count: fc.integer({ min: 1, max: 1_000_000 }),
      bytes: fc.integer({ min: 0, max: 1_000_000 }).map((kib) => kib * 1024),
    }),
    { selector: (row) => row.region, minLength: 1, maxLength: 3 },
  ),
});

const resource = fc
  .tuple(file, fc.nat(DEPTH_MAX))
  .map(([row, depth]) => ({ ...row, ...(depth > 0 && { depth }) }));

const summary: fc.Arbitrary<Summary> = fc
  .record({
    resources: fc.uniqueArray(resource, { selector: (row) => row.key16, maxLength: 60 }),
    pairs: fc.array(fc.tuple(fc.nat(59), fc.nat(59), fc.integer({ min: 1, max: 1000 })), { maxLength: 60 }),
    from: fc.integer({ min: 0, max: 4e12 }),
    length: fc.integer({ min: 1, max: 3_600_000 }),
    capacities: fc.record({
      storageBudgetMiB: uint32,
      storageFreeMiB: uint32,
      fillKiBps: uint32,
      load: fc.integer({ min: 0, max: 15 }),
      state: fc.constantFrom('up' as const, 'drain' as const, 'sick' as const),
    }),
  })
  .map(({ resources, pairs, from, length, capacities }) => {
    const requests = resources.reduce((sum, row) => sum + row.regions.reduce((n, d) => n + d.count, 0), 0);
    return {
      pop: POP,
      sequence: 7,
      from,
      to: from + length,
      requests,
      bytes: 0,
      tail: { requests: 0, bytes: 0 },
      capacities,
      resources,
      rateSums: [1, 2, 3],
      coRequested: pairs.filter(([a, b]) => a < resources.length && b < resources.length),
    };
  });

test('a summary survives encoding and decoding', () => {
  fc.assert(
    fc.property(summary, (sent) => {
      expect(SUMMARY_TOPIC.message.decode(SUMMARY_TOPIC.message.encode(fitSummary(sent, 5)))).toEqual(sent);
    }),
  );
});

test('fitSummary moves the least requested resources to the tail to fit the size limit', () => {
  const resources = Array.from({ length: 3000 }, (_, i) => ({
    key16: i.toString(16).padStart(32, '0') as Key16,
    site: 'one' as SiteId,
    size: 10_000 + i,
    kind: 2,
    group: i % 500,
    clients: [i, i] as const,
    regions: [{ region: 'eu' as RegionId, count: 3000 - i, bytes: 1024 }],
  }));
  const requests = resources.reduce((sum, row) => sum + row.regions[0]!.count, 0);
  const coRequested = Array.from({ length: 6000 }, (_, i) => [i % 3000, (i * 7) % 3000, 1] as const);
  const full: Summary = {
    pop: POP,
    sequence: 1,
    from: 0,
    to: 30_000,
    requests,
    bytes: 0,
    tail: { requests: 5, bytes: 0 },
    capacities: { storageBudgetMiB: 1, storageFreeMiB: 1, fillKiBps: 1, load: 0, state: 'up' },
    resources,
    rateSums: [],
    coRequested,
  };
  for (const pops of [1, 5, 128, 300, 1000]) {
    const bytes = SUMMARY_TOPIC.message.encode(fitSummary(full, pops));
    expect(bytes.length).toBeLessThanOrEqual(summaryBytesMax(pops));
    expect(bytes.length).toBeGreaterThan(summaryBytesMax(pops) * 0.8);
    const decoded = SUMMARY_TOPIC.message.decode(bytes);
    expect(decoded.resources.map((row) => row.key16)).toEqual(
      resources.slice(0, decoded.resources.length).map((row) => row.key16),
    );
    const kept = decoded.resources.reduce((sum, row) => sum + row.regions[0]!.count, 0);
    expect(decoded.tail.requests).toBe(requests + 5 - kept);
    expect(
      decoded.coRequested.every(([a, b]) => a < decoded.resources.length && b < decoded.resources.length),
    ).toBe(true);
  }
});

test('garbage, truncated and altered summaries fail with a coded error', () => {
  fc.assert(
    fc.property(summary, fc.nat(), fc.integer({ min: 0, max: 255 }), (sent, at, byte) => {
      const bytes = SUMMARY_TOPIC.message.encode(fitSummary(sent, 5));
      const cut = bytes.slice(0, at % bytes.length);
      expect(() => SUMMARY_TOPIC.message.decode(cut)).toThrowError();
      const altered = bytes.slice();
      altered[at % altered.length] = byte;
      try {
        SUMMARY_TOPIC.message.decode(altered);
      } catch (error) {
        expect(codeOf(error)).toMatch(/^WIRE_/);
      }
    }),
  );
});

test('validateSummary rejects a wrong sender, a stale window and a future window', () => {
  fc.assert(
    fc.property(summary, (sent) => {
      const now = sent.to;
      expect(validateSummary(sent, POP, undefined, now)).toBeUndefined();
      expect(validateSummary(sent, `12D3KooW${'B'.repeat(44)}` as PopId, undefined, now)).toBe('WIRE_ORIGIN');
      expect(validateSummary(sent, POP, { sequence: 7, to: sent.from }, now)).toBe('WIRE_STALE');
      expect(validateSummary(sent, POP, { sequence: 6, to: sent.from + 1 }, now)).toBe('WIRE_STALE');
      expect(validateSummary(sent, POP, { sequence: 6, to: sent.from }, now)).toBeUndefined();
      expect(validateSummary(sent, POP, undefined, now - 3_600_000)).toBe('WIRE_FUTURE');
    }),
  );
});

test('clientsOf matches the linear counting estimate 64 ln(64 / empty)', () => {
  for (let full = 0; full <= 64; full += 1) {
    const bits: ClientBits = [
      full >= 32 ? 0xffffffff : 2 ** full - 1,
      full > 32 ? (full === 64 ? 0xffffffff : 2 ** (full - 32) - 1) : 0,
    ];
    const empty = Math.max(1, 64 - full);
    expect(Math.abs(clientsOf(bits) - 64 * Math.log(64 / empty))).toBeLessThanOrEqual(1);
  }
});

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { compareStamps, HybridClock, MAX_DRIFT_MS } from '../../../../protocol/core/hybrid-clock.ts';
import type { BlobHash } from '../../../../protocol/core/ids.ts';
import type { PurgeFence, Stamp } from '../../../../protocol/core/replica.ts';
import { standingOf } from '../../../../protocol/core/replica.ts';
import type { PurgeNotice } from '../../../../protocol/purge/invalidation/purge.ts';
import { NOTICES_PROTOCOL, NOTICES_TOPIC } from '../../../../protocol/purge/notices/messages.ts';
import { CATALOGUE_PROTOCOL, CATALOGUE_TOPIC } from '../../../../protocol/replication/catalogue/messages.ts';
import {
  newer,
  type Version,
  Versions,
  variantId,
} from '../../../../protocol/replication/catalogue/versions.ts';
import {
  keyIn,
  popOf,
  prefix,
  purgeAt,
  purgesOf,
  resource,
  tag,
  url,
} from '../../../unit/purge/invalidation/pops.ts';

const POPS = [popOf(1), popOf(2), popOf(3)];
const stamp: fc.Arbitrary<Stamp> = fc.record({
  time: fc.nat(20),
  counter: fc.nat(3),
  pop: fc.constantFrom(...POPS),
});
const version: fc.Arbitrary<Version> = fc.record({
  content: fc.constantFrom(...['a', 'b', 'c'].map((c) => c.repeat(64) as BlobHash)),
  size: fc.nat(3),
  validator: fc.constantFrom('', '0'.repeat(16), '1'.repeat(16)),
  stamp,
});

describe('Versions', () => {
  it('merges commutatively, associatively and idempotently', () => {
    fc.assert(
      fc.property(version, version, version, (a, b, c) => {
        expect(newer(a, b)).toEqual(newer(b, a));
        expect(newer(newer(a, b), c)).toEqual(newer(a, newer(b, c)));
        expect(newer(a, a)).toEqual(a);
        expect([a, b]).toContain(newer(a, b));
      }),
    );
  });

  it('converges for any order and repetition of versions', () => {
    const id = variantId(keyIn('a/x'), '');
    fc.assert(
      fc.property(
        fc.array(version, { minLength: 1, maxLength: 12 }),
        fc.iterator(fc.nat()),
        (list, draws) => {
          const one = new Versions(
            () => false,
            () => 0,
          );
          for (const each of list) one.merge(id, each);
          const other = new Versions(
            () => false,
            () => 0,
          );
          const shuffled = [...list, ...list].sort(() => (draws.next().value! % 2 ? 1 : -1));
          for (const each of shuffled) other.merge(id, each);
          expect(other.get(id)).toEqual(one.get(id));
        },
      ),
    );
  });
});

describe('HybridClock', () => {
  it('advances past every observed stamp and stays within the maximum drift', () => {
    const step = fc.record({ wall: fc.nat(200_000), received: fc.option(fc.nat(400_000)) });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
        const clock = new HybridClock(POPS[0]!);
        let last: Stamp | undefined;
        let highest = 0;
        for (const { wall, received } of steps) {
          highest = Math.max(highest, wall);
          if (received !== null) {
            const theirs = { time: received, counter: 7, pop: POPS[1]! };
            try {
              clock.observe(theirs, wall);
              const mine = clock.next(wall);
              expect(compareStamps(mine, theirs)).toBeGreaterThan(0);
              last = last && compareStamps(last, mine) >= 0 ? last : mine;
            } catch (error) {
              expect((error as PresageError).code).toBe('CLOCK_SKEW');
              expect(received).toBeGreaterThan(wall + MAX_DRIFT_MS);
            }
          }
          const next = clock.next(wall);
          if (last) expect(compareStamps(next, last)).toBeGreaterThan(0);
          expect(next.time).toBeLessThanOrEqual(highest + MAX_DRIFT_MS + 1);
          last = next;
        }
      }),
    );
  });
});

const RESOURCES = ['a/x', 'a/y', 'b/x'].map((key, i) => resource(key, [`t${i % 2}`]));
const scope = fc.constantFrom(
  url('a/x'),
  url('b/x'),
  tag('t0'),
  tag('t1'),
  prefix('a/'),
  prefix('a/x'),
  prefix(''),
);
const order = fc.record({ issuer: fc.constantFrom(1, 2, 3), scope, soft: fc.boolean() });

/** Issues purges from three PoPs that are not connected. */
function issued(orders: readonly { issuer: number; scope: ReturnType<typeof url>; soft: boolean }[]) {
  const issuers = new Map([1, 2, 3].map((n) => [n, purgesOf(n)]));
  return orders.map(({ issuer, scope, soft }, i) =>
    purgeAt(issuers.get(issuer)!, scope, { soft, time: 1_000 + 10 * i }),
  );
}

const shuffled = <T>(list: readonly T[], draws: readonly number[]): T[] =>
  list
    .map((item, i) => [draws[i % draws.length] ?? 0, item] as const)
    .sort((a, b) => a[0] - b[0])
    .map(([, item]) => item);
const draws = fc.array(fc.nat(), { minLength: 1, maxLength: 40 });

describe('PurgeSet', () => {
  const runs = { numRuns: 30 };

  it('does not depend on the order or repetition of purges', () => {
    fc.assert(
      fc.property(fc.array(order, { maxLength: 20 }), draws, draws, (orders, first, second) => {
        const purges = issued(orders);
        const [a, b] = [purgesOf(8), purgesOf(9)];
        for (const purge of shuffled(purges, first)) a.ledger.apply(purge);
        for (const purge of shuffled([...purges, ...purges], second)) b.ledger.apply(purge);
        const byIssuer = (x: { issuer: string }, y: { issuer: string }) => (x.issuer < y.issuer ? -1 : 1);
        expect(a.ledger.digest().sort(byIssuer)).toEqual(b.ledger.digest().sort(byIssuer));
        expect(a.ledger.differing(b.ledger.digest())).toEqual([]);
        for (const one of RESOURCES) {
          for (const fence of fencesOf(purges)) expect(a.covers(fence, one)).toBe(b.covers(fence, one));
        }
      }),
      runs,
    );
  });

  it('returns the same validity as the uncompacted list of purges', () => {
    fc.assert(
      fc.property(fc.array(order, { maxLength: 20 }), draws, (orders, first) => {
        const purges = issued(orders);
        const here = purgesOf(8);
        for (const purge of shuffled(purges, first)) here.ledger.apply(purge);
        for (const one of RESOURCES) {
          for (const fence of fencesOf(purges)) {
            const hits = purges.filter(
              (purge, i) => matchesOne(orders[i]!.scope, one) && purge.seq > (fence.get(purge.issuer) ?? -1),
            );
            const expected = hits.some(({ body }) => !body.soft)
              ? 'gone'
              : hits.length > 0
                ? 'stale'
                : 'valid';
            expect(here.covers(fence, one)).toBe(expected);
          }
        }
      }),
      runs,
    );
  });

  it('creates fences that cover all earlier purges and no later ones', () => {
    fc.assert(
      fc.property(fc.array(order, { minLength: 1, maxLength: 20 }), fc.nat(), (orders, at) => {
        const purges = issued(orders);
        const here = purgesOf(8);
        const cut = at % purges.length;
        for (const purge of purges.slice(0, cut)) here.ledger.apply(purge);
        const begun = here.ordinal;
        for (const one of RESOURCES) {
          expect(here.check(here.fenceAt(begun, here.handle(one)), here.handle(one))).toBe('valid');
        }
        for (const purge of purges.slice(cut)) here.ledger.apply(purge);
        for (const one of RESOURCES) {
          const late = orders.slice(cut).some(({ scope }) => matchesOne(scope, one));
          const fence = here.fenceAt(begun, here.handle(one));
          expect(here.check(fence, here.handle(one)) === 'valid').toBe(!late);
        }
      }),
      runs,
    );
  });

  it('returns the same validity for incremental and full checks', () => {
    fc.assert(
      fc.property(fc.array(order, { maxLength: 20 }), (orders) => {
        const here = purgesOf(8);
        const handles = RESOURCES.map((one) => here.handle(one));
        const rank = { valid: 0, stale: 1, gone: 2 };
        const worst: ('valid' | 'stale' | 'gone')[] = handles.map(() => 'valid');
        const none: PurgeFence = new Map();
        for (const purge of issued(orders)) {
          const since = here.ordinal;
          here.ledger.apply(purge);
          handles.forEach((handle, i) => {
            const found = standingOf(here.check(none, handle, since));
            if (rank[found] > rank[worst[i]!]) worst[i] = found;
            expect(worst[i]).toBe(here.check(none, handle));
          });
        }
      }),
      runs,
    );
  });
});

function matchesOne(scope: ReturnType<typeof url>, one: (typeof RESOURCES)[number]): boolean {
  if (scope.kind === 'url') return scope.key === one.key;
  return scope.kind === 'tag' ? one.tags.includes(scope.tag) : one.key.startsWith(scope.prefix);
}

/** Returns fences for every prefix of the list: one for all issuers and one for the last. */
function fencesOf(purges: readonly PurgeNotice[]): PurgeFence[] {
  const fences: PurgeFence[] = [new Map()];
  const seen = new Map<PurgeNotice['issuer'], number>();
  for (const { issuer, seq } of purges) {
    seen.set(issuer, seq);
    fences.push(new Map(seen), new Map([[issuer, seq]]));
  }
  return fences;
}

describe('Notice and catalogue codecs', () => {
  const decoders = [
    NOTICES_TOPIC.message.decode,
    NOTICES_PROTOCOL.request.decode,
    NOTICES_PROTOCOL.reply.decode,
    CATALOGUE_TOPIC.message.decode,
    CATALOGUE_PROTOCOL.request.decode,
    CATALOGUE_PROTOCOL.reply.decode,
  ];

  it('throw only coded errors for random bytes', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), fc.nat(decoders.length - 1), (data, i) => {
        try {
          decoders[i]!(data);
        } catch (error) {
          expect(error).toBeInstanceOf(PresageError);
        }
      }),
      { numRuns: 1_000 },
    );
  });

  it('round-trip intact messages and throw only coded errors for corrupted ones', () => {
    const held = { content: 'a'.repeat(64) as BlobHash, size: 5, fence: new Map([[POPS[0]!, 9]]) };
    const rows = [{ id: variantId(keyIn('a/x'), ''), held }, { id: variantId(keyIn('a/y'), 'ab'.repeat(8)) }];
    fc.assert(
      fc.property(version, fc.nat(), fc.nat(255), (one, at, byte) => {
        const delta = { incarnation: 3, after: 1, upTo: 4, rows: [...rows, { ...rows[0]!, version: one }] };
        const data = CATALOGUE_TOPIC.message.encode(delta);
        expect(CATALOGUE_TOPIC.message.decode(data)).toEqual(delta);
        const page = { kind: 'page', incarnation: 3, upTo: 4, next: 17, rows: delta.rows } as const;
        expect(CATALOGUE_PROTOCOL.reply.decode(CATALOGUE_PROTOCOL.reply.encode(page))).toEqual(page);
        const changed = data.slice();
        changed[at % data.length] = byte;
        try {
          CATALOGUE_TOPIC.message.decode(changed);
        } catch (error) {
          expect(error).toBeInstanceOf(PresageError);
        }
      }),
    );
  });
});

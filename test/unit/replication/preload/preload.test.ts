import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { absenceOf, type PreloadNeeds } from '../../../../node/admin/rpc/results/preload.ts';
import type { PopId, RegionId, SiteId } from '../../../../protocol/core/ids.ts';
import { KeptReplicas } from '../../../../protocol/replication/catalogue/kept.ts';
import { isList, ListReader } from '../../../../protocol/replication/preload/list.ts';
import {
  DAY_MS,
  type Preload,
  revise,
  supersedes,
} from '../../../../protocol/replication/preload/preload.ts';
import { type PreloadPopState, stateOfPreload } from '../../../../protocol/replication/preload/progress.ts';
import { copyingMs, renewalOf } from '../../../../protocol/replication/preload/schedule.ts';

const NOW = Date.UTC(2027, 0, 1, 12);
const HOUR_MS = 3_600_000;
const HASH = 'ab'.repeat(32);
const PRELOAD: Preload = revise(
  undefined,
  {
    id: '0123456789ab',
    site: 'www' as SiteId,
    files: 1,
    bytes: 1,
    region: undefined,
    at: undefined,
    until: NOW + DAY_MS,
    isCancelled: false,
    issuer: 'a' as PopId,
  },
  NOW,
);

function read(text: string, base?: string) {
  const reader = new ListReader('list:', base);
  return text.split('\n').flatMap((line) => reader.read(line) ?? []);
}

describe('A list', () => {
  it.each([
    ['https://a.test/x?v=1', { url: 'https://a.test/x?v=1' }],
    ['v1.2/x.iso', { url: 'http://b.test/d/v1.2/x.iso' }],
    [`${HASH}  ./a b#1%.iso`, { url: 'http://b.test/d/a%20b%231%25.iso', hash: HASH }],
    [`${HASH.toUpperCase()} *g++_1:2.deb\r`, { url: 'http://b.test/d/g++_1:2.deb', hash: HASH }],
    [`\\${HASH}  a\\\\b`, { url: 'http://b.test/d/a%5Cb', hash: HASH }],
    [`SHA256 (x (1).zip) = ${HASH}`, { url: 'http://b.test/d/x%20(1).zip', hash: HASH }],
    [`https://a.test/x.whl#sha256=${HASH}`, { url: 'https://a.test/x.whl', hash: HASH }],
    [
      `@EXPLICIT\nhttps://a.test/x.conda#${'ab'.repeat(16)}`,
      { url: 'https://a.test/x.conda', hash: 'ab'.repeat(16) },
    ],
    [`${HASH}${HASH}  https://a.test/x`, { url: 'https://a.test/x', hash: HASH + HASH }],
  ])('reads %s', (line, file) => {
    expect(read(`# comment\n\n${line}`, 'http://b.test/d/')).toEqual([file]);
  });

  it('skips the frame of a signature', () => {
    const frame =
      '-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\nLINE\n-----BEGIN PGP SIGNATURE-----\n\niQ\n-----END PGP SIGNATURE-----';
    const signed = frame.replace('LINE', `${HASH}  x`);
    expect(read(signed, 'http://b.test/')).toEqual([{ url: 'http://b.test/x', hash: HASH }]);
    expect([signed, frame.replace('LINE', `SHA256:\n ${HASH} 12 main/Packages`)].map(isList)).toEqual([
      true,
      false,
    ]);
  });

  it.each([
    [`${HASH}  x.iso`, 'list:2: not a complete URL'],
    [`${'ab'.repeat(28)}  http://a.test/x`, 'list:2: the hash is no'],
    ['http://a.test/x#sha256=abc', 'list:2:'],
    ['@OTHER', 'list:2:'],
    ['<html>', 'list:2: neither a URL'],
  ])('refuses %s', (line, message) => {
    expect(() => read(`a.test/first\n${line}`)).toThrow(message);
  });
});

describe('Revisions', () => {
  it('end the same on all PoPs, in any order', () => {
    const revisions = fc.uniqueArray(fc.tuple(fc.nat(3), fc.constantFrom('a', 'b', 'c')), {
      selector: String,
    });
    const winner = (heard: Preload[]) =>
      heard.reduce<Preload | undefined>(
        (known, one) => (supersedes(one, known, NOW) ? one : known),
        undefined,
      );
    fc.assert(
      fc.property(revisions, (list) => {
        const heard = list.map(([step, issuer]) => ({
          ...PRELOAD,
          revision: NOW + step,
          issuer: issuer as PopId,
        }));
        expect(winner(heard)).toBe(winner(heard.toReversed()));
      }),
      { seed: 1 },
    );
  });

  it('remember a cancellation for as long as a PoP could bring the preload back, even with a slow clock', () => {
    const cancelled = revise(PRELOAD, { ...PRELOAD, isCancelled: true, until: NOW }, NOW - HOUR_MS);
    expect(supersedes(cancelled, PRELOAD, NOW)).toBe(true);
    expect(supersedes(PRELOAD, cancelled, NOW)).toBe(false);
    expect(supersedes(PRELOAD, undefined, cancelled.forgetAt)).toBe(false);
  });

  it('are refused if no later one could replace them', () => {
    expect(supersedes({ ...PRELOAD, revision: Number.MAX_SAFE_INTEGER }, PRELOAD, NOW)).toBe(false);
  });
});

describe('The state of a preload', () => {
  it.each<[PreloadPopState[], string]>([
    [['confirmed', 'confirmed'], 'confirmed'],
    [['confirmed', 'drained'], 'confirmed'],
    [['confirmed', 'unreachable'], 'copying'],
    [['drained'], 'copying'],
    [['copying', 'incompatible'], 'copying'],
    [['confirmed', 'incompatible'], 'failed'],
    [['failed', 'unreachable'], 'failed'],
  ])('with %j is %s', (states, expected) => {
    const pops = states.map((state) => ({ site: 'www', state, proof: state === 'confirmed' ? HASH : null }));
    expect(stateOfPreload(PRELOAD, pops, NOW)).toBe(expected);
  });

  it('is failed if two PoPs prove different bytes of one site', () => {
    const pop = (site: string, proof: string) => ({ site, proof, state: 'confirmed' as const });
    expect(stateOfPreload(PRELOAD, [pop('a', '1'), pop('a', '2')], NOW)).toBe('failed');
    expect(stateOfPreload(PRELOAD, [pop('a', '1'), pop('b', '2')], NOW)).toBe('confirmed');
  });

  it('tells a PoP of an older version from one that has never been connected', () => {
    const network = { profileOf: (pop: string) => (pop === 'old' ? { protocols: [] } : undefined) };
    const daemon = {
      network,
      drains: { of: () => undefined },
    } as unknown as PreloadNeeds;
    expect(['old', 'down'].map((pop) => absenceOf(daemon, pop as PopId))).toEqual([
      'incompatible',
      'unreachable',
    ]);
  });
});

describe('The schedule', () => {
  it('follows the budgets of a region', () => {
    const region = 'eu' as RegionId;
    const hours = [
      { region, timeZone: 'UTC', offPeak: [[13 * 60, 14 * 60]] as const, peakBudget: 1, offPeakBudget: null },
    ];
    const pop = { region, bytesPerSecond: 1_000 };
    expect(copyingMs(60_000, pop, [], NOW)).toBe(60_000);
    expect(copyingMs(3_600 + 60_000, pop, hours, NOW)).toBe(HOUR_MS + 60_000);
    expect(copyingMs(23 * 3_600 + 3_600_000 + 1, pop, hours, NOW)).toBe(DAY_MS + 1_000);
  });

  it('keeps files fresh only if that costs the origin little', () => {
    expect(renewalOf(0, 60_000, 100)).toEqual({ from: 30_000, by: 36_000 });
    expect(renewalOf(0, 60_000, 10_000)).toBeUndefined();
  });
});

describe('Kept replicas', () => {
  it('count once, stay until their last owner lets go, and leave a quarter of the budget', () => {
    const kept = new KeptReplicas(400, 100);
    const [a, b] = ['a'.repeat(32), 'b'.repeat(32)] as [string, string];
    expect([kept.add('v1', a, 200), kept.add('v2', a, 200), kept.add('v2', b, 101)]).toEqual([
      true,
      true,
      false,
    ]);
    kept.clear('v1');
    expect([kept.hasTag(0xaaaaaaaa), kept.bytesOf('v2'), kept.room.bytes]).toEqual([true, 200, 100]);
    kept.remove('v2', a);
    expect([kept.hasTag(0xaaaaaaaa), kept.bytesOf('v2'), kept.room.bytes]).toEqual([false, 0, 300]);
  });
});

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import type { LocalForecast } from '../../../../protocol/consensus/decision/application.ts';
import type { Key16, RegionId, SiteId } from '../../../../protocol/core/ids.ts';
import { createOperator, newKey, systemRandom, until } from '../../p2p/network/cluster.ts';
import { founderOf, Member } from './member.ts';

const SIZE = 4;
const EPOCH_MS = 1_000;
/** Returns a random forecast for one resource, so that the proposals of the PoPs differ. */
const viewAt = (at: number): LocalForecast => ({
  at,
  window: at,
  windowMs: EPOCH_MS,
  cap: { storageBudgetMiB: 100, fillKiBps: 1_000, load: 0, state: 'up' },
  forecasts: [
    {
      key16: '0123456789abcdef0123456789abcdef' as Key16,
      site: 'main' as SiteId,
      sizeClass: 90,
      regions: [
        {
          region: 'eu' as RegionId,
          next: 100,
          mean: 1_000 + (systemRandom.uint32() % 1_000),
          observed: 0,
        },
      ],
    },
  ],
  observed: () => 1_000,
});

const operator = createOperator();

describe('Agreement over a real network', () => {
  it('decides identical heights on four PoPs while one of them restarts', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'presage-agreement-'));
    const view = () => viewAt(Date.now());
    const members = Array.from(
      { length: SIZE },
      () => new Member({ operator, key: newKey(), directory, epochMs: EPOCH_MS, view }),
    );
    const founders = members.map(({ signed }) => founderOf(operator, signed));
    const [last] = members.slice(-1);
    const up = async (member: Member) =>
      member.start(
        founders,
        members.flatMap((other) => other.addresses()),
      );
    try {
      for (const member of members) await up(member);
      await until('three heights', () => members.every(({ height }) => height >= 3), 90_000);
      await last!.stop();
      const away = last!.height;
      const others = members.slice(0, -1);
      await until('heights without it', () => others.every(({ height }) => height >= away + 2), 90_000);
      await up(last!);
      await until('all together', () => members.every(({ height }) => height >= away + 5), 90_000);
      // The restarted PoP must vote again, not only catch up.
      const voted = () =>
        last!.decided.some(({ height, jumped, again }) => height > away && !jumped && !again);
      await until('a vote after the restart', voted, 90_000);
      const hashes = new Map<number, string>();
      for (const { height, hash, included } of members.flatMap(({ decided }) => decided)) {
        expect(hashes.get(height) ?? hash).toBe(hash);
        hashes.set(height, hash);
        expect(included).toBeGreaterThanOrEqual(3);
      }
      expect(last!.decided.some(({ again }) => again)).toBe(true);
    } finally {
      await Promise.allSettled(members.map((member) => member.stop()));
      await rm(directory, { recursive: true, force: true });
    }
  });
});

import { describe, expect, it } from 'vitest';
import { swingOf } from '../../sim/steering/run.ts';
import { available, IS_LONG, installed } from '../../support/programs.ts';
import { inTurn } from '../../support/turns.ts';
import { POPS } from './lab.ts';
import { playCase } from './play.ts';

const canRun =
  IS_LONG &&
  installed('unbound', 'gdnsd', 'zonemaster-cli', 'nft', 'tc', 'nsenter') &&
  available('root', process.getuid?.() === 0);

/** Together, the cases take longer than a run of CI. */
const CASES = inTurn(
  ['zone', 'health', 'requests', 'bytes', 'drain', 'outside-drain', 'event', 'peak'] as const,
  1,
);
const due = <Case extends (typeof CASES)[number]>(...cases: Case[]): Case[] =>
  cases.filter((one) => CASES.includes(one));

describe.runIf(canRun)('Real PoPs behind unbound', { timeout: 600_000 }, () => {
  it.each(due('zone'))(
    'send clients to the nearest PoP without a typed map, from a zone that passes Zonemaster',
    async () => {
      const [found] = await playCase('zone');
      expect(found).toMatchObject({
        france: 0,
        brazil: 1,
        japan: 2,
        australia: 2,
        errors: '',
        oldName: POPS[0],
      });
      expect(found?.passed).toBeGreaterThan(30);
      expect(found?.route).toContain('r2, because it has the nearest PoP');
    },
  );

  it.each(due('health'))(
    'avoid a PoP that has lost its port or its origin, hangs or is killed, and take it back',
    async () => {
      expect((await playCase('health')).map(({ reason }) => reason)).toEqual([
        'its ports accept no connections',
        'it cannot reach the origin',
        'it does not respond',
        'it does not respond',
      ]);
    },
  );

  it.each(due('requests', 'bytes'))(
    'shed half at twice their capacity in %s, and do not swing',
    async (name) => {
      const shares = (await playCase(name)).map(({ share }) => Number(share));
      expect(shares.at(-1)).toBeLessThanOrEqual(50);
      expect(Math.min(...shares)).toBeGreaterThan(0);
      expect(swingOf(shares)).toBeLessThanOrEqual(10);
    },
  );

  it.each(due('drain', 'outside-drain'))(
    'lose no request and at most two points of hits in a %s',
    async (name) => {
      const [found] = await playCase(name);
      expect(found).toMatchObject({ code: 0, failed: 0 });
      expect(found?.hits).toBeGreaterThanOrEqual(Number(found?.hitsUnmoved) - 2);
    },
  );

  it.each(due('event', 'peak'))('spread the clients of a coming %s over warm PoPs', async (name) => {
    expect((await playCase(name))[0]?.hits).toBeGreaterThanOrEqual(98);
  });
});

import { describe, expect, it } from 'vitest';
import { swingOf } from '../../sim/steering/run.ts';
import { available, installed } from '../../support/programs.ts';
import { POPS } from './lab.ts';
import { playCase } from './play.ts';

const canRun =
  installed('unbound', 'gdnsd', 'zonemaster-cli', 'nft', 'tc', 'nsenter') &&
  available('root', process.getuid?.() === 0);

describe.runIf(canRun)('Real PoPs behind unbound', { timeout: 600_000 }, () => {
  it('send clients to the nearest PoP without a typed map, from a zone that passes Zonemaster', async () => {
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
  });

  it('avoid a PoP that has lost its port or its origin, hangs or is killed, and take it back', async () => {
    expect((await playCase('health')).map(({ reason }) => reason)).toEqual([
      'its ports accept no connections',
      'it cannot reach the origin',
      'it does not respond',
      'it does not respond',
    ]);
  });

  it.each(['requests', 'bytes'] as const)(
    'shed half at twice their capacity in %s, and do not swing',
    async (name) => {
      const shares = (await playCase(name)).map(({ share }) => Number(share));
      expect(shares.at(-1)).toBeLessThanOrEqual(50);
      expect(Math.min(...shares)).toBeGreaterThan(0);
      expect(swingOf(shares)).toBeLessThanOrEqual(10);
    },
  );

  it.each(['drain', 'outside-drain'] as const)(
    'lose no request and at most two points of hits in a %s',
    async (name) => {
      const [found] = await playCase(name);
      expect(found).toMatchObject({ code: 0, failed: 0 });
      expect(found?.hits).toBeGreaterThanOrEqual(Number(found?.hitsUnmoved) - 2);
    },
  );

  it.each(['event', 'peak'] as const)('spread the clients of a coming %s over warm PoPs', async (name) => {
    expect((await playCase(name))[0]?.hits).toBeGreaterThanOrEqual(98);
  });
});

import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { resolve } from '../e2e/resolver.ts';
import type { Journal } from './journal.ts';
import { addressOf, POPS, type Pops } from './pops.ts';

const PAUSE_MS = 20;

/** Returns the addresses to which PoP 0 sends a client in the region of `pop`. */
export const resolveRegion = (pops: Pops, pop: number): Promise<string[]> =>
  resolve(pops.at(0), 'www.cdn.test', `10.${pop}.${randomInt(256)}.0`);

/** Checks continuously that DNS returns a PoP. */
export async function queryDns(pops: Pops, journal: Journal): Promise<never> {
  for (;;) {
    const since = journal.now();
    const [address = 'no address'] = await resolveRegion(pops, randomInt(POPS.length)).catch(() => [
      'timeout',
    ]);
    if (!POPS.map(addressOf).includes(address))
      journal.fail({ source: 'client', kind: `DNS: ${address}`, pop: 0, since });
    await sleep(PAUSE_MS);
  }
}

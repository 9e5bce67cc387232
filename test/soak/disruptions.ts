import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../e2e/daemon.ts';
import { DISRUPTIONS, type Disruption } from './causes.ts';
import type { Clients } from './clients.ts';
import { resolveRegion } from './dns.ts';
import type { Journal } from './journal.ts';
import { addressOf, POPS, type Pops } from './pops.ts';
import type { Purges } from './purges.ts';
import type { Site } from './site.ts';

/** Longest interval between two disruptions, seconds. Short runs compress it, so that they contain every kind. */
const INTERVAL_MAX = 120;
/** Time after a recovery in which the PoPs must learn of the purges that they missed: two comparisons, ms. */
const RECONCILE_MS = 20_000;
/** Long enough that the PoPs close their silent connections. */
const PARTITION_MS = 35_000;
const OUTAGE_MS = 8_000;

export interface Soak {
  readonly site: Site;
  readonly pops: Pops;
  readonly clients: Clients;
  readonly purges: Purges;
  readonly journal: Journal;
}

const ACTIONS: Record<Disruption['kind'], (soak: Soak, pop: number) => Promise<void>> = {
  crash: ({ pops }, pop) => pops.restart(pop, 'SIGKILL'),
  restart: ({ pops }, pop) => pops.restart(pop, 'SIGTERM'),

  async partition({ pops }, pop) {
    pops.links.between([pop], 'hole');
    await sleep(PARTITION_MS);
    pops.links.between([pop], 'open');
  },

  async drain({ pops, clients }, pop) {
    const name = `pop${pop}`;
    try {
      await pops.at(0).rpc('drain', { pop: name, reason: 'soak test', wait: false });
      await until(
        `DNS avoids ${name}`,
        async () => !(await resolveRegion(pops, pop)).includes(addressOf(pop)),
      );
      clients.avoided = pop;
      await until(`clients have left ${name}`, () => !clients.areConnectedTo(pop));
      await pops.restart(pop, 'SIGTERM');
    } finally {
      clients.avoided = undefined;
      await pops.at(0).rpc('undrain', { pop: name });
    }
  },

  async 'origin outage'({ site }) {
    site.isDown = true;
    await sleep(OUTAGE_MS);
    site.isDown = false;
    // Requests can still join a fetch that has failed.
    await sleep(2_000);
  },
};

/** Causes one disruption after the other, and resolves when `duration` seconds have passed since the start. */
export async function disrupt(soak: Soak, duration: number): Promise<void> {
  const { journal, purges } = soak;
  const sleepUntil = (time: number) => sleep(Math.max(0, time - journal.now()) * 1000);
  const intervals = Math.max(DISRUPTIONS.length + 1, Math.ceil(duration / INTERVAL_MAX));
  const interval = duration / intervals;
  let reconciling: NodeJS.Timeout | undefined;
  for (let turn = 0; turn < intervals - 1; turn += 1) {
    await sleepUntil((turn + 1) * interval);
    clearTimeout(reconciling);
    const kind = DISRUPTIONS[turn % DISRUPTIONS.length] ?? 'crash';
    await perform(soak, kind, 1 + (turn % (POPS.length - 1)));
    reconciling = setTimeout(purges.checkpoint(), RECONCILE_MS);
  }
  await sleepUntil(duration);
}

async function perform(soak: Soak, kind: Disruption['kind'], pop: number): Promise<void> {
  const { journal, pops } = soak;
  const disruption: Disruption = {
    kind,
    pop: kind === 'origin outage' ? undefined : pop,
    from: journal.now(),
  };
  journal.disruptions.push(disruption);
  try {
    await ACTIONS[kind](soak, pop);
    await pops.cluster.meshed();
  } catch (error) {
    journal.fail({
      source: 'operator',
      kind: `${kind} failed`,
      pop,
      since: disruption.from,
      detail: String(error),
    });
  }
  disruption.to = journal.now();
  journal.append('events', disruption);
}

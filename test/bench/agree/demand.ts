import { createHash } from 'node:crypto';
import type { LocalForecast } from '../../../protocol/consensus/decision/application.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { sizeClassOf } from '../../../protocol/core/math/size-class.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { fitSummary, type Summary } from '../../../protocol/demand/summary.ts';

/** Number of resources that each PoP forecasts. Their popularity follows Zipf's law. */
export const RESOURCES = 1_000;
const REGIONS = ['africa', 'asia', 'europe', 'north', 'oceania', 'south'] as RegionId[];
const SITES = ['shop', 'video', 'news'] as SiteId[];
const HORIZON_EPOCHS = 20;

const key16 = (n: number): Key16 =>
  createHash('sha256').update(`resource ${n}`).digest('hex').slice(0, 32) as Key16;

interface Known {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly size: number;
  /** Requests expected in a window, thousandths, by region. */
  readonly demand: readonly (readonly [region: RegionId, expected: number])[];
}

const random = seededRandom(1);
const KNOWN: readonly Known[] = Array.from({ length: RESOURCES }, (_, rank) => ({
  key16: key16(rank),
  site: SITES[rank % SITES.length]!,
  size: Math.round(2_000 * 2 ** (random.float() * 12)),
  demand: REGIONS.filter(() => random.float() < 0.5).map((region) => {
    const share = random.float();
    return [region, Math.round((3_000_000 * share) / (rank + 5))] as const;
  }),
}));
const BY_KEY = new Map(KNOWN.map((known) => [known.key16, known]));

/** Share of resources whose demand changes in an epoch. */
const CHANGING = 0.05;

const draw = (...numbers: readonly number[]): number =>
  seededRandom(numbers.reduce((sum, number) => (Math.imul(sum, 31) + number * 7_919) >>> 0, 17)).float();

/** Returns one PoP's estimate of `expected`, with a fixed bias of up to 10% and noise of up to 1% per epoch. */
function estimate(expected: number, pop: number, epoch: number, n: number): number {
  const changed = draw(n, epoch) < CHANGING ? 0.5 + draw(epoch, n) : 1;
  const own = 0.9 + 0.2 * draw(pop, n);
  return Math.round(expected * changed * own * (0.99 + 0.02 * draw(pop, epoch, n)));
}

/** The forecasts of PoP number `pop` in an epoch. */
export function viewOf(pop: number, epoch: number, epochMs: number): LocalForecast {
  const window = epoch * epochMs;
  const forecasts = KNOWN.map(({ key16: key, site, size, demand }, n) => ({
    key16: key,
    site,
    sizeClass: sizeClassOf(size),
    regions: demand.map(([region, expected]) => {
      const next = estimate(expected, pop, epoch, n);
      return { region, next, mean: HORIZON_EPOCHS * next, observed: 0 };
    }),
  }));
  const expected = (key: Key16, region: RegionId) =>
    BY_KEY.get(key)?.demand.find(([one]) => one === region)?.[1] ?? 0;
  return {
    at: Date.now(),
    window,
    windowMs: epochMs,
    forecasts,
    cap: { storageBudgetMiB: 200_000, fillKiBps: 50_000, load: 3, state: 'up' },
    observed: (key, region) => estimate(expected(key, region), 0, epoch, 1),
  };
}

/** Returns the summary of the requests that PoP number `pop` received in an epoch. */
export function summaryOf(pop: number, self: PopId, epoch: number, epochMs: number, pops: number): Summary {
  const own = REGIONS[pop % REGIONS.length]!;
  const resources = KNOWN.flatMap(({ demand, ...one }, n) => {
    const regions = demand
      .filter(([region]) => region === own || n % 7 === pop % 7)
      .map(([region, expected]) => ({
        region,
        count: Math.ceil(estimate(expected, pop, epoch, n) / 1_000 / Math.max(1, pops / 6)),
        bytes: one.size,
      }));
    return regions.length === 0
      ? []
      : [{ ...one, kind: n % 10, group: n % 5_000, clients: [n, n] as const, regions }];
  });
  return fitSummary(
    {
      pop: self,
      sequence: epoch,
      from: epoch * epochMs,
      to: (epoch + 1) * epochMs,
      requests: 90_000,
      bytes: 9e9,
      tail: { requests: 20_000, bytes: 1e9 },
      resources,
      capacities: {
        storageBudgetMiB: 200_000,
        storageFreeMiB: 90_000,
        fillKiBps: 50_000,
        load: 3,
        state: 'up',
      },
      rateSums: [],
      coRequested: resources.slice(0, 200).map((_, n) => [n, (n * 7 + 1) % resources.length, 3] as const),
    },
    pops,
  );
}

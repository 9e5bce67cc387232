import type { Key16, RegionId, SiteId } from '../../core/ids.ts';
import { byBytes } from '../../core/math/integers.ts';
import type { ForecastProposal, ProposedRegion, ProposedResource } from './proposal.ts';

/** A proposal that counts, with the weight of its PoP's forecasts. */
export interface WeightedProposal {
  readonly slot: number;
  /** 1 … 1000. */
  readonly weight: number;
  readonly proposal: ForecastProposal;
}

/** Which PoPs forecast a key, and how many of them may be Byzantine. */
export interface Electorate {
  readonly maxFaulty: number;
  /** Slots of the PoPs that forecast a key; undefined for all. */
  committee(key16: Key16): readonly number[] | undefined;
}

interface WeightedValue {
  readonly value: number;
  readonly weight: number;
  readonly slot: number;
}

/** A missing value counts as a forecast of 0 with the lowest weight. */
const MISSING: WeightedValue = { value: 0, weight: 1, slot: 0x3fff_ffff };

/**
 * A trimmed, weighted, lower median. It drops as many values at either end as there may be Byzantine ones. So the
 * result is within the range of the correct values, whatever the weights.
 */
export class TrimmedMedian {
  /** Sorted by value, then by slot. */
  readonly #values: WeightedValue[] = [];

  add(value: number, weight: number, slot: number): void {
    this.#insert({ value, weight, slot });
  }

  clear(): void {
    this.#values.length = 0;
  }

  /** The median. Values that are missing up to 2·maxFaulty + 1 count as 0. */
  take(maxFaulty: number): number {
    while (this.#values.length < 2 * maxFaulty + 1) this.#insert(MISSING);
    const kept = this.#values.slice(maxFaulty, this.#values.length - maxFaulty);
    let total = 0;
    for (const { weight } of kept) total += weight;
    let sum = 0;
    for (const { value, weight } of kept) {
      sum += weight;
      if (2 * sum >= total) return value;
    }
    return 0;
  }

  #insert(added: WeightedValue): void {
    const values = this.#values;
    let at = values.length;
    while (at > 0) {
      const before = values[at - 1];
      if (!before || before.value < added.value) break;
      if (before.value === added.value && before.slot < added.slot) break;
      values[at] = before;
      at -= 1;
    }
    values[at] = added;
  }
}

/**
 * The median of a value that every proposal has, such as its clock. Undefined if there are too few proposals to trim.
 */
export function agreedReading(
  proposals: readonly WeightedProposal[],
  maxFaulty: number,
  reading: (proposal: ForecastProposal) => number,
): number | undefined {
  if (proposals.length < 2 * maxFaulty + 1) return undefined;
  const median = new TrimmedMedian();
  for (const { slot, proposal } of proposals) median.add(reading(proposal), 1, slot);
  return median.take(maxFaulty);
}

/** The proposal of one PoP for a resource or a region. */
interface Forecast<T> {
  readonly slot: number;
  readonly weight: number;
  readonly proposed: T;
}

const COORDINATES = ['next', 'mean', 'observed'] as const;

/**
 * Combines proposals into one list of resources. Each number of a region is the trimmed weighted median of the PoPs
 * that list the region. Resources and regions that at most `maxFaulty` PoPs list are dropped, and so are regions with
 * only zeros. A resource without regions is one for which no requests are expected. The order of the proposals does not
 * matter.
 */
export function aggregate(
  proposals: readonly WeightedProposal[],
  electorate: Electorate,
): ProposedResource[] {
  const { maxFaulty } = electorate;
  const byKey = new Map<Key16, Forecast<ProposedResource>[]>();
  for (const { slot, weight, proposal } of [...proposals].sort((a, b) => a.slot - b.slot)) {
    for (const proposed of proposal.resources) {
      byKey.getOrInsertComputed(proposed.key16, () => []).push({ slot, weight, proposed });
    }
  }
  const median = new TrimmedMedian();
  const agreed: ProposedResource[] = [];
  for (const [key16, all] of [...byKey].sort(([a], [b]) => byBytes(a, b))) {
    // Finding the committee is expensive, and this few forecasts would be dropped anyway.
    if (all.length <= maxFaulty) continue;
    const committee = electorate.committee(key16);
    const counted = committee ? all.filter(({ slot }) => committee.includes(slot)) : all;
    const site = siteOf(counted, maxFaulty);
    if (site === undefined) continue;
    const forecasts = counted.filter(({ proposed }) => proposed.site === site);
    const regions = regionsOf(forecasts, maxFaulty, median);
    median.clear();
    for (const { proposed, weight, slot } of forecasts) median.add(proposed.sizeClass, weight, slot);
    agreed.push({ key16, site, sizeClass: median.take(maxFaulty), regions });
  }
  return agreed;
}

/**
 * The site of a resource. More than `maxFaulty` PoPs must name it. Correct PoPs never disagree, because the key is
 * derived from the site's secret.
 */
function siteOf(forecasts: readonly Forecast<ProposedResource>[], maxFaulty: number): SiteId | undefined {
  const counts = new Map<SiteId, number>();
  for (const { proposed } of forecasts) counts.set(proposed.site, (counts.get(proposed.site) ?? 0) + 1);
  let best: SiteId | undefined;
  let most = maxFaulty;
  for (const [site, count] of counts) {
    if (count > most || (count === most && best !== undefined && site < best)) {
      best = site;
      most = count;
    }
  }
  return best;
}

function regionsOf(
  forecasts: readonly Forecast<ProposedResource>[],
  maxFaulty: number,
  median: TrimmedMedian,
): ProposedRegion[] {
  const byRegion = new Map<RegionId, Forecast<ProposedRegion>[]>();
  for (const { slot, weight, proposed } of forecasts) {
    for (const region of proposed.regions) {
      byRegion.getOrInsertComputed(region.region, () => []).push({ slot, weight, proposed: region });
    }
  }
  const regions: ProposedRegion[] = [];
  for (const [region, listed] of [...byRegion].sort(([a], [b]) => byBytes(a, b))) {
    if (listed.length <= maxFaulty) continue;
    const agreed = { region, next: 0, mean: 0, observed: 0 };
    for (const coordinate of COORDINATES)
      agreed[coordinate] = medianOf(listed, coordinate, maxFaulty, median);
    if (agreed.next + agreed.mean + agreed.observed > 0) regions.push(agreed);
  }
  return regions;
}

function medianOf(
  listed: readonly Forecast<ProposedRegion>[],
  coordinate: (typeof COORDINATES)[number],
  maxFaulty: number,
  median: TrimmedMedian,
): number {
  // Mostly all values are equal. Then there is nothing to sort, unless missing ones count as 0.
  const first = listed[0]?.proposed[coordinate] ?? 0;
  const isPadded = listed.length <= 2 * maxFaulty;
  if ((first === 0 || !isPadded) && listed.every(({ proposed }) => proposed[coordinate] === first))
    return first;
  median.clear();
  for (const { proposed, weight, slot } of listed) median.add(proposed[coordinate], weight, slot);
  return median.take(maxFaulty);
}

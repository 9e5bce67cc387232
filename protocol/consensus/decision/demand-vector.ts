import type { Key16, RegionId, SiteId } from '../../core/ids.ts';
import { byBytes } from '../../core/math/integers.ts';
import type { ProposedRegion, ProposedResource } from './proposal.ts';

/** Maximum number of resources in the state. Beyond it, those with the fewest expected requests are dropped. */
export const VECTOR_RESOURCES = 20_000;
/** A change below 1/2ⁿ of the old value is ignored, so that the vector does not fluctuate. */
const HYSTERESIS = 4;
/** Fading demand is dropped below this, thousandths: a twentieth of a request over the horizon. */
export const EXPECTED_MIN = 50;
/**
 * A refresh makes up for the heights since the last one, but at most for this many: when demand follows proposals, and
 * when it fades.
 */
const FOLLOWED_MAX = 4;
const FADED_MAX = 8;

/** Smoothed demand of one region for one resource. */
export interface VectorRegion {
  readonly region: RegionId;
  /** Expected requests over the horizon, thousandths. */
  readonly expected: number;
}

export interface VectorResource {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly sizeClass: number;
  /** Sorted strictly by region. */
  readonly regions: readonly VectorRegion[];
}

/** The resources of the vector that are refreshed at one height: from `first` up to, but not including, `end`. */
export interface RefreshRange {
  readonly first: number;
  readonly end: number;
  /** About how many heights it takes to refresh the whole vector. */
  readonly heights: number;
}

/**
 * Moves half of the way up to `target`, or a quarter of the way down. So new demand counts soon, and one quiet window
 * does not end it. Reaches the target exactly, unless it is within the hysteresis.
 */
export function smooth(old: number, target: number): number {
  const off = target - old;
  if (Math.abs(off) <= old >> HYSTERESIS) return old;
  return off > 0 ? old + Math.ceil(off / 2) : old - Math.ceil(-off / 4);
}

/**
 * Moves the vector toward the agreed proposals. Both lists are sorted strictly by key, and so is the result. A resource
 * in the refresh range that no PoP proposes fades. Outside the range, it stays as it is.
 */
export function moveVector(
  old: readonly VectorResource[],
  agreed: readonly ProposedResource[],
  range: RefreshRange,
): VectorResource[] {
  const moved: VectorResource[] = [];
  let a = 0;
  let b = 0;
  for (;;) {
    const before = old[a];
    const now = agreed[b];
    const isRefreshed = a >= range.first && a < range.end;
    let resource: VectorResource;
    if (now && (!before || before.key16 >= now.key16)) {
      const known = before?.key16 === now.key16 ? before : undefined;
      resource = followed(known, now, known && isRefreshed ? range.heights : 1);
      b += 1;
      if (known) a += 1;
    } else if (before) {
      resource = isRefreshed ? faded(before, range.heights) : before;
      a += 1;
    } else break;
    if (resource.regions.length > 0) moved.push(resource);
  }
  return moved.length <= VECTOR_RESOURCES ? moved : mostRequested(moved);
}

const faded = (resource: VectorResource, heights: number): VectorResource => ({
  ...resource,
  regions: resource.regions.flatMap((region) => fadedRegion(region, heights)),
});

/** Halves demand that no PoP proposes for each height, and drops it below `EXPECTED_MIN`. */
function fadedRegion({ region, expected }: VectorRegion, heights: number): VectorRegion[] {
  const left = expected >> Math.min(FADED_MAX, heights);
  return left >= EXPECTED_MIN ? [{ region, expected: left }] : [];
}

function followed(
  before: VectorResource | undefined,
  { key16, site, sizeClass, regions: agreed }: ProposedResource,
  heights: number,
): VectorResource {
  const known = new Map(before?.regions.map((one) => [one.region, one]));
  const regions: VectorRegion[] = [];
  for (const now of agreed) {
    const expected = followedRequests(known.get(now.region), now, heights);
    known.delete(now.region);
    if (expected > 0) regions.push({ region: now.region, expected });
  }
  // A proposal lists all regions of a resource, so those that are missing have no demand.
  for (const old of known.values()) regions.push(...fadedRegion(old, heights));
  regions.sort((a, b) => byBytes(a.region, b.region));
  return { key16, site, sizeClass, regions };
}

/** Moves the expected requests toward the proposal. The first proposal for a region counts in full. */
function followedRequests(old: VectorRegion | undefined, { mean }: ProposedRegion, heights: number): number {
  if (old === undefined) return mean;
  let { expected } = old;
  for (let step = 0; step < Math.min(FOLLOWED_MAX, heights); step += 1) expected = smooth(expected, mean);
  return expected;
}

/** Expected requests for a resource from all regions together, thousandths. */
export const expectedRequests = ({ regions }: VectorResource): number =>
  regions.reduce((sum, { expected }) => sum + expected, 0);

function mostRequested(resources: readonly VectorResource[]): VectorResource[] {
  return resources
    .map((resource) => ({ resource, expected: expectedRequests(resource) }))
    .sort((a, b) => b.expected - a.expected || byBytes(a.resource.key16, b.resource.key16))
    .slice(0, VECTOR_RESOURCES)
    .map(({ resource }) => resource)
    .sort((a, b) => byBytes(a.key16, b.key16));
}

import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { idBytes, type Key16, key16FromBytes, type RegionId, type SiteId } from '../../core/ids.ts';
import { VALUE_MAX } from '../../core/math/integers.ts';
import { SIZE_CLASS_MAX } from '../../core/math/size-class.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { bytes, regionId, rows, siteId, uint } from '../../core/wire/schemas.ts';
import { type AgreedCapacities, POP_STATES } from '../../demand/summary.ts';
import { NameList } from './name-list.ts';

/** Maximum size of a proposal. In a large roster, `proposalBytesMax` is lower. */
const PROPOSAL_BYTES = 256 * 1024;
/** Maximum size of all proposals of one height together. */
const HEIGHT_BYTES = 4 << 20;
export const PROPOSAL_RESOURCES = 8_192;
/** Maximum numbers of sites and regions, as in a charter. */
const SITES_MAX = 1_024;
const REGIONS_MAX = 256;
/** Maximum number of operations. Each may have signatures to verify. */
export const OPERATIONS_MAX = 32;
/** Maximum size of an operation: enough for a hundred revocations. */
export const OPERATION_BYTES = 64 * 1024;
/** Number of integers that encode a `ProposedRegion`. */
const REGION_FIELDS = 4;

/** Requests that clients of a region are expected to send for a resource, thousandths. */
export interface ProposedRegion {
  readonly region: RegionId;
  /** In the window that begins. */
  readonly next: number;
  /** Over the horizon. */
  readonly mean: number;
  /**
   * Requests that all PoPs received in the window whose forecasts are scored at this height; 0 for resources that are
   * not scored.
   */
  readonly observed: number;
}

export interface ProposedResource {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly sizeClass: number;
  /** Sorted strictly by region. */
  readonly regions: readonly ProposedRegion[];
}

/** The proposal of one PoP for one height. */
export interface ForecastProposal {
  /** First and last version of the transition rules that the proposer knows. */
  readonly rulesMin: number;
  readonly rulesMax: number;
  /** Real time, Unix ms. */
  readonly at: number;
  /** Demand time at which the window of `next` begins, and its length, ms. */
  readonly window: number;
  readonly windowMs: number;
  readonly cap: AgreedCapacities;
  /** Sorted strictly by key. */
  readonly resources: readonly ProposedResource[];
  /** Operations on roster and charter. */
  readonly operations: readonly Uint8Array[];
}

/** Maximum size of a proposal in a roster of `size`, bytes. */
export const proposalBytesMax = (size: number): number =>
  Math.min(PROPOSAL_BYTES, Math.floor(HEIGHT_BYTES / Math.max(1, size)));

/** Maximum size of an operation, bytes. Operations take at most half of a proposal. */
export const operationBytesMax = (size: number): number =>
  Math.min(OPERATION_BYTES, Math.floor(proposalBytesMax(size) / 2) - 8);

const schema = v.strictTuple([
  v.literal(1),
  v.pipe(uint(0xffff), v.minValue(1)),
  v.pipe(uint(0xffff), v.minValue(1)),
  uint(),
  uint(),
  v.pipe(uint(VALUE_MAX), v.minValue(1)),
  v.strictTuple([uint(VALUE_MAX), uint(VALUE_MAX), uint(15), uint(2)]),
  // `resourceOf` checks these: for a quarter of a million integers, a schema takes ten times as long.
  v.pipe(v.array(v.unknown()), v.maxLength(PROPOSAL_RESOURCES)),
  rows(bytes(OPERATION_BYTES, 1), OPERATIONS_MAX),
  rows(siteId, SITES_MAX),
  rows(regionId, REGIONS_MAX),
]);

/**
 * `[1, rulesMin, rulesMax, at, window, windowMs, cap, resources, operations, sites, regions]`. Names are listed once,
 * at the end, and referred to by index. A resource is `[key16, site, sizeClass, row]`; the row has the fields of all
 * regions.
 */
export function encodeProposal(proposal: ForecastProposal): Uint8Array {
  const { cap } = proposal;
  const sites = new NameList(proposal.resources.map(({ site }) => site));
  const regions = new NameList(proposal.resources.flatMap((one) => one.regions.map(({ region }) => region)));
  return encode([
    1,
    proposal.rulesMin,
    proposal.rulesMax,
    proposal.at,
    proposal.window,
    proposal.windowMs,
    [cap.storageBudgetMiB, cap.fillKiBps, cap.load, POP_STATES.indexOf(cap.state)],
    proposal.resources.map(({ key16, site, sizeClass, regions: all }) => [
      idBytes(key16),
      sites.indexOf(site),
      sizeClass,
      all.flatMap(({ region, next, mean, observed }) => [regions.indexOf(region), next, mean, observed]),
    ]),
    proposal.operations,
    sites.names,
    regions.names,
  ]);
}

/** Maximum size of an encoded resource, bytes, without the names that it refers to. */
export function resourceBytes({ sizeClass, regions }: ProposedResource): number {
  // Array header, key, index of the site, size class, header of the regions.
  let bytes = 1 + 18 + 3 + uintBytes(sizeClass) + 3;
  for (const { next, mean, observed } of regions) {
    bytes += 2 + uintBytes(next) + uintBytes(mean) + uintBytes(observed);
  }
  return bytes;
}

/** Size of an integer in MessagePack. */
const uintBytes = (value: number): number => (value < 0x80 ? 1 : value < 0x100 ? 2 : value < 0x10000 ? 3 : 5);

const malformed = (what: string) => new PresageError('WIRE_SCHEMA', `proposal: ${what}`);

function checkSorted<T>(list: readonly T[], nameOf: (item: T) => string, what: string): void {
  let previous: string | undefined;
  for (const item of list) {
    const name = nameOf(item);
    if (previous !== undefined && previous >= name) throw malformed(`${what} are not strictly sorted`);
    previous = name;
  }
}

/** Decodes a proposal. Checks everything that does not depend on the state. Throws `WIRE_*`. */
export function decodeProposal(body: Uint8Array, maxBytes = PROPOSAL_BYTES): ForecastProposal {
  const spec = { name: 'proposal', maxBytes, depth: 4, elements: 300_000, schema };
  const fields = decode(body, spec);
  const [, rulesMin, rulesMax, at, window, windowMs, cap, list, operations, sites, regions] = fields;
  if (rulesMin > rulesMax) throw malformed('rulesMin is above rulesMax');
  checkSorted(sites, String, 'sites');
  checkSorted(regions, String, 'regions');
  const siteAt = (index: number): SiteId => {
    const site = sites[index];
    if (site === undefined) throw malformed('unknown site');
    return site;
  };
  const resources = list.map((row) => resourceOf(row, siteAt, regions));
  checkSorted(resources, ({ key16 }) => key16, 'resources');
  const [storageBudgetMiB, fillKiBps, load, state] = cap;
  return {
    rulesMin,
    rulesMax,
    at,
    window,
    windowMs,
    cap: { storageBudgetMiB, fillKiBps, load, state: POP_STATES[state] ?? 'sick' },
    resources,
    operations,
  };
}

function resourceOf(
  row: unknown,
  siteAt: (index: number) => SiteId,
  names: readonly RegionId[],
): ProposedResource {
  if (!Array.isArray(row) || row.length !== 4) throw malformed('invalid resource');
  const [key, site, sizeClass, flat] = row as unknown[];
  if (!(key instanceof Uint8Array) || key.length !== 16) throw malformed('invalid key');
  if (!isUint(site, SITES_MAX) || !isUint(sizeClass, SIZE_CLASS_MAX)) throw malformed('invalid resource');
  if (!Array.isArray(flat) || flat.length % REGION_FIELDS !== 0) throw malformed('invalid regions');
  const regions: ProposedRegion[] = [];
  let previous = -1;
  for (let i = 0; i < flat.length; i += REGION_FIELDS) {
    const [index, next, mean, observed] = [flat[i], flat[i + 1], flat[i + 2], flat[i + 3]] as unknown[];
    if (!isUint(index, REGIONS_MAX) || index <= previous) throw malformed('invalid region');
    const region = names[index];
    if (region === undefined) throw malformed('unknown region');
    if (!isUint(next, VALUE_MAX) || !isUint(mean, VALUE_MAX) || !isUint(observed, VALUE_MAX))
      throw malformed('invalid number of requests');
    previous = index;
    regions.push({ region, next, mean, observed });
  }
  return { key16: key16FromBytes(key), site: siteAt(site), sizeClass, regions };
}

/** Whether a value is an integer 0 … max. Negative zero is not: it equals 0 but has other bytes. */
const isUint = (value: unknown, max: number): value is number =>
  Number.isSafeInteger(value) && (value as number) >= 0 && (value as number) <= max && !Object.is(value, -0);

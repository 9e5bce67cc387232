import type { Key16, RegionId } from '../../core/ids.ts';
import { byBytes, quotient, VALUE_MAX } from '../../core/math/integers.ts';
import { hash32, rendezvousWeight } from '../../core/math/rendezvous.ts';
import type { Committees } from './committees.ts';
import { expectedRequests, VECTOR_RESOURCES, type VectorResource } from './demand-vector.ts';
import {
  encodeProposal,
  type ForecastProposal,
  OPERATION_BYTES,
  OPERATIONS_MAX,
  PROPOSAL_RESOURCES,
  type ProposedResource,
  proposalBytesMax,
  resourceBytes,
} from './proposal.ts';
import type { WindowSpan } from './scoring.ts';
import { type DecidedState, refreshRangeAfter } from './state.ts';

/** Changes below a quarter wait for the next refresh, because forecasts of different PoPs differ as much. */
const CHANGE_MIN = 4;
/** Maximum size of all array headers in a proposal but those of resources. */
const LIST_BYTES = 24;

/** Input of a proposal. */
export interface ProposalView extends Omit<ForecastProposal, 'resources'> {
  /** The forecasts of this PoP, each with `observed` 0. */
  readonly forecasts: Iterable<ProposedResource>;
  /** Requests that all PoPs received in `lengthMs` from demand time `from` on, thousandths. */
  observed(key16: Key16, region: RegionId, from: number, lengthMs: number): number;
  /** Whether this PoP forecasts the key: see `Committees`. */
  isForecaster(key16: Key16): boolean;
  /** True if the PoP has no forecasts and no counts. It then proposes no resource, not even those that are scored. */
  readonly abstains?: boolean;
}

/** Adds the actual requests of the scored window to a forecast, for its own regions and the `scored` ones. */
function withObserved(
  forecast: ProposedResource,
  scored: readonly RegionId[],
  view: Pick<ProposalView, 'observed'>,
  { window, windowMs }: WindowSpan,
): ProposedResource {
  const known = new Map(forecast.regions.map((one) => [one.region, one]));
  const regions = [...new Set([...known.keys(), ...scored])].sort(byBytes).map((region) => ({
    region,
    next: 0,
    mean: 0,
    ...known.get(region),
    observed: Math.min(VALUE_MAX, view.observed(forecast.key16, region, window, windowMs)),
  }));
  return { ...forecast, regions };
}

/** Requests by which a forecast differs from the decided demand, thousandths; 0 if it can wait for the next refresh. */
function changeOf({ regions }: ProposedResource, known: VectorResource | undefined): number {
  const decided = new Map(known?.regions.map(({ region, expected }) => [region, expected]));
  let sum = 0;
  for (const { region, mean } of regions) {
    const old = decided.get(region) ?? 0;
    decided.delete(region);
    const change = Math.abs(mean - old);
    if (CHANGE_MIN * change > Math.max(old, mean)) sum += change;
  }
  for (const gone of decided.values()) sum += gone;
  return Math.min(VALUE_MAX, sum);
}

/**
 * Encodes this PoP's proposal for the height after `state`. Resources are added by priority until it is full:
 *
 * 1. those whose forecasts are scored 2. those in the refresh range, which would otherwise fade 3. new ones, in half of
 * the remaining space 4. changed ones, then more new ones
 *
 * A resource counts only if most PoPs propose it. So all PoPs sort alike: by the order of magnitude of the change, then
 * by a hash that depends on the height.
 */
export function buildProposal(view: ProposalView, state: DecidedState, committees: Committees): Uint8Array {
  const limit = proposalBytesMax(state.members.length);
  const { rulesMin, rulesMax, at, window, windowMs, cap } = view;
  const head = {
    rulesMin,
    rulesMax,
    at,
    window,
    windowMs,
    cap,
    operations: fitting(view.operations, quotient(limit, 2)),
  };
  const bare = encodeProposal({ ...head, resources: [] });
  const space = new ProposalSpace(limit - bare.length - LIST_BYTES);
  if (view.abstains !== true) {
    const { scored, refreshed, added, changed } = candidatesOf(view, state, committees);
    for (const resource of scored) space.add(resource);
    for (const resource of refreshed) space.add(resource);
    const half = quotient(space.left, 2);
    let count = 0;
    for (const { resource } of added) {
      if (space.left <= half || !space.add(resource)) break;
      count += 1;
    }
    for (const { resource } of changed) if (!space.add(resource)) break;
    for (const { resource } of added.slice(count)) if (!space.add(resource)) break;
  }
  const resources = space.resources.sort((a, b) => byBytes(a.key16, b.key16));
  return encodeProposal({ ...head, resources });
}

interface Change {
  readonly resource: ProposedResource;
  /** Number of binary digits of the change. */
  readonly magnitude: number;
  /** Decides between changes of the same magnitude. */
  readonly hash: number;
}

/** The forecasts that this PoP could propose, by priority. */
function candidatesOf(view: ProposalView, state: DecidedState, committees: Committees) {
  const { vector } = state;
  const [due] = state.samples;
  const sampled = new Map(due.keys.map(({ key16, agreed }) => [key16, agreed.map(([region]) => region)]));
  const places = new Map(vector.map(({ key16 }, place) => [key16, place]));
  const range = refreshRangeAfter(state, committees);
  // With a full vector, a resource with fewer requests than all others would be dropped immediately.
  const least = vector.length < VECTOR_RESOURCES ? 0 : Math.min(...vector.map(expectedRequests));
  const scored: ProposedResource[] = [];
  const refreshed: ProposedResource[] = [];
  const added: Change[] = [];
  const changed: Change[] = [];
  const seen = new Set<Key16>();
  for (const resource of view.forecasts) {
    const { key16 } = resource;
    if (seen.has(key16) || !view.isForecaster(key16)) continue;
    seen.add(key16);
    const regions = sampled.get(key16);
    const place = places.get(key16);
    if (regions !== undefined) scored.push(withObserved(resource, regions, view, due));
    else if (place !== undefined && place >= range.first && place < range.end) refreshed.push(resource);
    else {
      const change = changeOf(resource, place === undefined ? undefined : vector[place]);
      if (change <= 0 || (place === undefined && change < least)) continue;
      const hash = rendezvousWeight(hash32(key16), state.height + 1);
      const candidate = { resource, magnitude: 32 - Math.clz32(change), hash };
      (place === undefined ? added : changed).push(candidate);
    }
  }
  for (const { key16, site, sizeClass } of due.keys) {
    if (seen.has(key16) || !view.isForecaster(key16)) continue;
    const resource = { key16, site, sizeClass, regions: [] };
    scored.push(withObserved(resource, sampled.get(key16) ?? [], view, due));
  }
  return { scored, refreshed, added: added.sort(byMagnitude), changed: changed.sort(byMagnitude) };
}

const byMagnitude = (a: Change, b: Change): number =>
  b.magnitude - a.magnitude || b.hash - a.hash || byBytes(a.resource.key16, b.resource.key16);

/** Collects resources until a number of bytes is used up. */
class ProposalSpace {
  readonly resources: ProposedResource[] = [];
  readonly #names = new Set<string>();
  left: number;

  constructor(bytes: number) {
    this.left = bytes;
  }

  /** Returns false if the resource does not fit. */
  add(resource: ProposedResource): boolean {
    let cost = resourceBytes(resource);
    // A name is listed once, however many resources refer to it.
    const names = [resource.site, ...resource.regions.map(({ region }) => region)];
    for (const name of names) if (!this.#names.has(name)) cost += name.length + 2;
    if (cost > this.left || this.resources.length >= PROPOSAL_RESOURCES) return false;
    this.left -= cost;
    for (const name of names) this.#names.add(name);
    this.resources.push(resource);
    return true;
  }
}

/** The operations that fit into `room` bytes, without duplicates. */
function fitting(operations: readonly Uint8Array[], room: number): Uint8Array[] {
  const kept = new Map<string, Uint8Array>();
  let left = room;
  for (const operation of operations) {
    if (kept.size >= OPERATIONS_MAX) break;
    const cost = operation.length + 5;
    if (operation.length === 0 || operation.length > OPERATION_BYTES || cost > left) continue;
    const name = Buffer.from(operation).toString('latin1');
    if (kept.has(name)) continue;
    kept.set(name, operation);
    left -= cost;
  }
  return [...kept.values()];
}

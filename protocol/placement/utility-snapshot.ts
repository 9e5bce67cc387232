import * as v from 'valibot';
import { PresageError } from '../core/errors.ts';
import { idBytes, key16FromBytes } from '../core/ids.ts';
import type { ClusterDemand } from './cluster-demand.ts';
import { SPEEDS } from './decaying-counts.ts';
import { RATES } from './rate-weights.ts';
import { REPLICATION_KINDS } from './replication-accounts.ts';
import type { ResourceNumbers } from './resource-numbers.ts';
import type { Utility } from './utility.ts';

const KEY_BYTES = 16;
/** Fields of a resource: size, visits, then the `DecayingCounts` of this PoP and of the cluster. */
const OWN_COUNTS = 2;
const CLUSTER_COUNTS = OWN_COUNTS + 1 + SPEEDS;
const RESOURCE_FIELDS = CLUSTER_COUNTS + 1 + SPEEDS;
/** Resource, co-requested file, visits in which it followed, and the PoPs that reported it. */
const CO_REQUEST_FIELDS = 4;
/** Minimum number of visits for a pair of co-requested files to be saved. */
const CO_REQUEST_VISITS_MIN = 2;

const finite = v.pipe(v.number(), v.finite());
const count = v.pipe(finite, v.minValue(0));
const rates = v.pipe(v.array(count), v.length(RATES));

/** Stored form of the demand counts. Resources are numbered by their index in `keys`, least recently used first. */
const SNAPSHOT = v.pipe(
  v.strictObject({
    /** Demand time, s. */
    at: count,
    keys: v.instance(Uint8Array),
    resources: v.pipe(
      v.instance(Float32Array),
      v.check((values) => values.every((value) => value >= 0 && value < Number.POSITIVE_INFINITY)),
    ),
    companions: v.instance(Uint32Array),
    actual: rates,
    predicted: rates,
    stay: count,
    accounts: v.array(
      v.strictObject({
        kind: v.picklist(REPLICATION_KINDS),
        reporter: count,
        trust: v.pipe(count, v.maxValue(1)),
        copies: finite,
        bytes: finite,
        usedBytes: finite,
        evictedBytes: finite,
      }),
    ),
    unused: v.array(
      v.strictObject({
        resource: count,
        account: count,
        chance: count,
        size: count,
        protectedUntil: count,
      }),
    ),
  }),
  v.check(
    ({ keys, resources, companions: coRequested }) =>
      resources.length * KEY_BYTES === keys.length * RESOURCE_FIELDS &&
      coRequested.length % CO_REQUEST_FIELDS === 0,
    'the lengths do not match',
  ),
);

export type UtilitySnapshot = v.InferOutput<typeof SNAPSHOT>;

/** The state that a snapshot covers. */
export interface UtilityState {
  readonly numbers: ResourceNumbers;
  readonly sizes: Float64Array;
  readonly cluster: ClusterDemand;
  readonly utility: Utility;
}

/** Number of resources that `takeSnapshot` handles before it yields. */
const SLICE = 4_096;

/**
 * Takes a snapshot at demand time `now`, s. Yields regularly, so that the caller need not block the event loop. The
 * state must not change until the generator returns. Resources that were not used recently keep only the count in their row.
 */
export function* takeSnapshot(
  { numbers, sizes, cluster, utility }: UtilityState,
  now: number,
): Generator<undefined, UtilitySnapshot> {
  const tracked = numbers.recent();
  const places = new Int32Array(sizes.length).fill(-1);
  tracked.forEach((resource, place) => {
    places[resource] = place;
  });
  const keys = new Uint8Array(KEY_BYTES * tracked.length);
  const resources = new Float32Array(RESOURCE_FIELDS * tracked.length);
  const coRequested: number[] = [];
  for (const [place, resource] of tracked.entries()) {
    if (place % SLICE === SLICE - 1) yield;
    keys.set(idBytes(numbers.keyOf(resource)!), KEY_BYTES * place);
    const first = RESOURCE_FIELDS * place;
    resources[first] = sizes[resource] ?? 0;
    resources[first + 1] = cluster.coRequested.visitsOf(resource);
    utility.counts.save(resource, now, resources, first + OWN_COUNTS);
    cluster.counts.save(resource, now, resources, first + CLUSTER_COUNTS);
    cluster.coRequested.save(resource, ({ coRequest, visits, pops }) => {
      const follower = places[coRequest] ?? -1;
      if (follower >= 0 && visits >= CO_REQUEST_VISITS_MIN) coRequested.push(place, follower, visits, pops);
    });
  }
  const { accounts, unused } = utility.copies.save();
  return {
    at: now,
    keys,
    resources,
    companions: Uint32Array.from(coRequested),
    stay: utility.retention.stay,
    actual: [...utility.weights.sums.actual],
    predicted: [...utility.weights.sums.predicted],
    accounts: [...accounts],
    unused: unused.flatMap((copy) => {
      const resource = places[copy.resource] ?? -1;
      return resource < 0 ? [] : [{ ...copy, resource }];
    }),
  };
}

/** Returns the replicas that no client had used. Throws `STORE_CORRUPT` and changes nothing if `saved` is damaged. */
export function restoreSnapshot(
  { numbers, sizes, cluster, utility }: UtilityState,
  saved: unknown,
): Pick<UtilitySnapshot, 'unused'> {
  const parsed = v.safeParse(SNAPSHOT, saved, { abortEarly: true });
  if (!parsed.success) throw new PresageError('STORE_CORRUPT', `saved demand: ${parsed.issues[0].message}`);
  const { at, keys, resources, companions: coRequested, accounts, actual, predicted, stay } = parsed.output;
  const tracked = Array.from({ length: keys.length / KEY_BYTES }, (_, place) =>
    key16FromBytes(keys.subarray(KEY_BYTES * place, KEY_BYTES * (place + 1))),
  );
  tracked.forEach((key16, place) => {
    const resource = numbers.use(key16);
    const first = RESOURCE_FIELDS * place;
    sizes[resource] = resources[first] ?? 0;
    cluster.coRequested.addVisits(resource, resources[first + 1]);
    utility.counts.restore(resource, at, resources, first + OWN_COUNTS);
    cluster.counts.restore(resource, at, resources, first + CLUSTER_COUNTS);
  });
  // If the capacity was lowered since the snapshot, some of its resources have already been evicted.
  const resourceAt = (place: number): number | undefined => {
    const key16 = tracked[place];
    return key16 && numbers.find(key16);
  };
  for (let i = 0; i < coRequested.length; i += CO_REQUEST_FIELDS) {
    const [leader = -1, follower = -1, visits = 0, pops = 0] = coRequested.subarray(i, i + CO_REQUEST_FIELDS);
    const [resource, coRequest] = [resourceAt(leader), resourceAt(follower)];
    if (resource !== undefined && coRequest !== undefined)
      cluster.coRequested.restore(resource, { coRequest, visits, pops });
  }
  const unused = parsed.output.unused.flatMap((copy) => {
    const resource = resourceAt(copy.resource);
    return resource === undefined ? [] : [{ ...copy, resource }];
  });
  utility.copies.restore({ accounts, unused });
  utility.weights.restore({ actual: Float64Array.from(actual), predicted: Float64Array.from(predicted) });
  utility.retention.stay = stay;
  return { unused };
}

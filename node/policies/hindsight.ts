/** A served request. Its PoP is part of the input, so that all policies see the same requests. */
export interface ServedRequest {
  readonly key: string;
  readonly pop: string;
  /** Bytes of the resource. */
  readonly size: number;
}

/** Result of caches that never mirror. */
export interface ReactiveOutcome {
  readonly hitRatio: number;
  /** Number of requested (resource, PoP) pairs. Each causes one cold miss. */
  readonly pairs: number;
  /** Bytes fetched from the origin if every PoP fetches independently. */
  readonly originBytes: number;
  /** Bytes fetched from the origin if PoPs try their peers first. */
  readonly originBytesWithPeers: number;
}

/** Result of the rule "mirror everywhere after k requests". */
export interface RuleOutcome {
  /** Number of requests in the cluster after which a resource is mirrored. For a mix of two rules, the lower k. */
  readonly k: number;
  /** Largest resource that the rule mirrors, bytes; absent where the rule has no limit. */
  readonly sizeLimit?: number;
  /** Pairs that were mirrored before their first request. */
  readonly pairs: number;
  readonly mirroredBytes: number;
  readonly unusedBytes: number;
}

/** Largest k to try. A resource with more requests has already reached nearly every PoP. */
const MOST_REQUESTS = 200;

/** Evaluates caches that store only requested resources, assuming unlimited storage and instant fetches. */
export function reactive(served: readonly ServedRequest[]): ReactiveOutcome {
  const pairs = new Set<string>();
  const keys = new Set<string>();
  let hits = 0;
  let originBytes = 0;
  let originBytesWithPeers = 0;
  for (const { key, pop, size } of served) {
    const pair = `${pop} ${key}`;
    if (pairs.has(pair)) {
      hits += 1;
      continue;
    }
    pairs.add(pair);
    originBytes += size;
    if (!keys.has(key)) originBytesWithPeers += size;
    keys.add(key);
  }
  const hitRatio = served.length === 0 ? 0 : hits / served.length;
  return { hitRatio, pairs: pairs.size, originBytes, originBytesWithPeers };
}

/** One resource's share of a rule's result. With unlimited storage, resources are independent of each other. */
interface Contribution {
  readonly size: number;
  readonly pairs: number;
  readonly mirroredBytes: number;
}

/**
 * Finds, in hindsight, the best rule that mirrors at most `budget` bytes, assuming instant and reliable copies. If the
 * budget falls between the rules for k and k + 1, interpolates between them.
 */
export function bestThreshold(
  served: readonly ServedRequest[],
  pops: readonly string[],
  budget: number,
): RuleOutcome {
  const requests = Map.groupBy(served, ({ key }) => key);
  let above: RuleOutcome | undefined;
  for (let k = 1; k <= MOST_REQUESTS; k += 1) {
    const outcome = sum(k, contributions(requests, pops, k));
    if (outcome.mirroredBytes === budget) return outcome;
    if (outcome.mirroredBytes < budget) return above === undefined ? outcome : mix(outcome, above, budget);
    above = outcome;
  }
  return { k: MOST_REQUESTS, pairs: 0, mirroredBytes: 0, unusedBytes: 0 };
}

/** Finds, in hindsight, the best pair of k and size limit that mirrors at most `budget` bytes. */
export function bestSizeLimited(
  served: readonly ServedRequest[],
  pops: readonly string[],
  budget: number,
): RuleOutcome {
  const requests = Map.groupBy(served, ({ key }) => key);
  let best: RuleOutcome = { k: MOST_REQUESTS, sizeLimit: 0, pairs: 0, mirroredBytes: 0, unusedBytes: 0 };
  for (let k = 1; k <= MOST_REQUESTS; k += 1) {
    const inOrder = contributions(requests, pops, k).sort((a, b) => a.size - b.size);
    const taken: Contribution[] = [];
    let bytes = 0;
    for (const contribution of inOrder) {
      if (bytes + contribution.mirroredBytes > budget) break;
      bytes += contribution.mirroredBytes;
      taken.push(contribution);
    }
    const outcome = { ...sum(k, taken), sizeLimit: taken.at(-1)?.size ?? 0 };
    if (outcome.pairs > best.pairs) best = outcome;
  }
  return best;
}

function contributions(
  requests: ReadonlyMap<string, readonly ServedRequest[]>,
  pops: readonly string[],
  k: number,
): Contribution[] {
  const found: Contribution[] = [];
  for (const list of requests.values()) {
    const size = list[k - 1]?.size;
    if (size === undefined) continue;
    const lacking = new Set(pops);
    for (const { pop } of list.slice(0, k)) lacking.delete(pop);
    const mirroredBytes = size * lacking.size;
    let pairs = 0;
    for (const { pop } of list.slice(k)) if (lacking.delete(pop)) pairs += 1;
    found.push({ size, pairs, mirroredBytes });
  }
  return found;
}

function sum(k: number, list: readonly Contribution[]): RuleOutcome {
  let pairs = 0;
  let mirroredBytes = 0;
  let usedBytes = 0;
  for (const contribution of list) {
    pairs += contribution.pairs;
    mirroredBytes += contribution.mirroredBytes;
    usedBytes += contribution.pairs * contribution.size;
  }
  return { k, pairs, mirroredBytes, unusedBytes: mirroredBytes - usedBytes };
}

function mix(low: RuleOutcome, high: RuleOutcome, budget: number): RuleOutcome {
  const share = (budget - low.mirroredBytes) / (high.mirroredBytes - low.mirroredBytes);
  const between = (from: number, to: number) => Math.round(from + share * (to - from));
  return {
    k: high.k,
    pairs: between(low.pairs, high.pairs),
    mirroredBytes: between(low.mirroredBytes, high.mirroredBytes),
    unusedBytes: between(low.unusedBytes, high.unusedBytes),
  };
}

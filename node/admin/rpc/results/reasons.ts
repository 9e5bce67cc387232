import type { ForecastExplanation } from '../../../../actors/forecasts/forecaster.ts';
import type { ReplicationResult } from '../../../../actors/replication/replication-queue.ts';
import type { ReplicaSource } from '../../../../protocol/core/replica.ts';
import { QUERY_PREFIXES_MIN } from '../../../../protocol/demand/window.ts';
import type { Obstacle } from '../../../../protocol/placement/forecast-credit.ts';
import type { Exclusion } from '../../../../protocol/placement/targets.ts';
import type { Action } from '../../../../protocol/sites/actions.ts';
import type { Uncacheable } from '../../../http/fills/fill.ts';
import { asSentence } from '../../../platform/wording.ts';

/** Reasons why a PoP does not receive clients for a region. */
export const EXCLUSIONS: Readonly<Record<Exclusion, string>> = {
  'not-allowed': 'the site does not allow it',
  drain: 'it is being drained',
  sick: 'it is unhealthy or does not respond',
  overloaded: 'it is overloaded',
  'too-far': 'it is too far from these clients',
};

/** Reasons why a file is not in place, although the forecast expects requests. */
export const OBSTACLE_TEXTS: Readonly<Record<Obstacle, string>> = {
  'not-a-target': 'this PoP is drained, sick or overloaded',
  unlikely: 'a request is too unlikely, or such forecasts have often been wrong',
  'too-large': 'it would take more than a fifth of the storage',
  'not-worth-its-bytes': 'it would save too little time for its size',
  'no-room': 'the store is full of files with more utility',
  purged: 'it was purged less than half an hour ago',
  queued: 'its copy waits for `mirror.bandwidth`, or for other copies',
  'name-unknown': 'no PoP knows its URL',
  'not-storable': 'the response could not be stored, or `http.ownRequests` is off',
  failed: 'the fetch has failed',
};

const SOURCES: Readonly<Record<ReplicaSource, string>> = {
  client: 'a client requested it',
  plan: 'Presage replicated it before a client of this PoP requested it',
  speculative: 'another PoP reported a burst',
};

const UNCACHEABLE: Readonly<Record<Uncacheable, string>> = {
  'no-store': 'Cache-Control says no-store',
  private: "the origin's Cache-Control says private",
  freshness:
    'the response has no freshness. Give the site a preset or a rule with `lifetime`, or let the origin send Cache-Control with max-age',
  'set-cookie': 'the response sets a cookie',
  cookie:
    'the request had cookies, and no request without them has got the same response yet. If cookies do not matter for this path, set `stripCookies = true`',
  unchanged:
    'the request kept the cookies or parameters that the rules remove, because the URL was not known to be shareable',
  authorization: "the request has Authorization, and the origin's Cache-Control does not say public",
  vary: 'Vary is *, or names request headers that are too long',
  status: "the status of the origin's response cannot be stored",
  'event-stream': 'the response is a stream of server-sent events',
  'must-understand': 'Cache-Control says must-understand, and the status is unknown',
  partial: 'the origin sent only a part of it',
  size: 'its body exceeds storage.maxObject, or its URL or headers are too long',
  overload: 'the disk was too slow, or memory was short',
  framing: 'the response has neither a length nor chunks, so it could be incomplete',
};

export interface Announced {
  /** Demand ms. */
  readonly at: number;
  /** Whether the time for its replication has come. */
  readonly hasBegun: boolean;
  readonly text: string;
}

interface Findings extends Pick<ForecastExplanation, 'demand' | 'targets'> {
  /** Undefined if the resource is not stored. */
  readonly source: ReplicaSource | undefined;
  readonly uncacheable: Uncacheable | undefined;
  /** How most of its recent requests have failed. */
  readonly failure?: string | undefined;
  readonly result: ReplicationResult | undefined;
  readonly obstacle?: Obstacle | undefined;
  readonly hasQuery: boolean;
  readonly isExpired?: boolean;
  readonly announcement?: Announced | undefined;
  /** Whether this PoP is in no cluster, so that nothing is replicated. */
  readonly isAlone?: boolean;
  /** Names of the unknown request headers for whose values responses are stored. */
  readonly unkeyed?: readonly string[];
  /** The index that has listed it as new, until its first request here. */
  readonly index?: string | undefined;
  /** What a rule does with the request instead of using the cache. */
  readonly action?: Action | undefined;
}

/** Says in a sentence why a resource is or is not stored at this PoP. */
export function reasonOf(findings: Findings): string {
  const { source, hasQuery, demand, action, index, isAlone, announcement, unkeyed = [] } = findings;
  if (action) {
    const what = action.kind === 'bypass' ? 'passes it to the origin' : `answers it with ${action.status}`;
    return `This request does not use the cache: the rule ${action.rule.name} ${what}.`;
  }
  // An error seldom has a lifetime, and giving it one would not help.
  if (!source && findings.failure)
    return `It is not here: its requests get ${findings.failure.replace(/\.$/, '')}.`;
  if (!source) return `It is not here: ${absenceOf(findings)}.`;
  const announced = announcement ? ` ${asSentence(announcement.text)}` : '';
  if (findings.obstacle)
    return `It is not ready, although the forecast expects requests: ${OBSTACLE_TEXTS[findings.obstacle]}.`;
  if (findings.isExpired) return `It is here because ${SOURCES[source]}, but it has expired.${announced}`;
  if (index && source === 'plan')
    return `It is here because ${index} lists it as new, and a request here is likely.`;
  if (unkeyed.length > 0)
    return (
      `It is here because ${SOURCES[source]}, with the unknown ${unkeyed.length > 1 ? 'headers' : 'header'} ${unkeyed.join(', ')}. ` +
      'That response serves only the same values, and stays on this PoP. If a header changes no response and is no ' +
      'credential, add it to `harmlessHeaders` of the site.'
    );
  const unshared = hasQuery && !demand && !isAlone ? ` It is not replicated: ${TOO_FEW_NETWORKS}.` : '';
  return `It is here because ${SOURCES[source]}.${unshared}${announced}`;
}

const TOO_FEW_NETWORKS = `too few client networks have requested it; a URL with a query needs ${QUERY_PREFIXES_MIN}`;

function absenceOf({
  uncacheable,
  result,
  obstacle,
  targets,
  demand,
  hasQuery,
  index,
  isAlone,
  announcement,
}: Findings): string {
  if (uncacheable) return UNCACHEABLE[uncacheable];
  if (announcement && !(announcement.hasBegun && result)) return announcement.text;
  if (obstacle) return `the forecast expects requests, but ${OBSTACLE_TEXTS[obstacle]}`;
  if (result === 'mirrored') return 'a replica was made and has been evicted or purged';
  if (result) return `the last replication ended with ${result}`;
  const exclusion = targets.every((one) => one.exclusion) ? targets[0]?.exclusion : undefined;
  if (exclusion) return `this PoP receives no clients for it, because ${EXCLUSIONS[exclusion]}`;
  if (index) return `${index} lists it as new, but a request here is not likely enough yet for its size`;
  if (demand)
    return `it was purged or evicted${isAlone ? '' : ', or its utility has been too low for replication'}`;
  return hasQuery && !isAlone ? TOO_FEW_NETWORKS : 'it was purged or evicted, or no client has requested it';
}

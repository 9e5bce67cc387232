import { createHmac, randomBytes } from 'node:crypto';
import type { Geography } from '../../protocol/cluster/charter/geography.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { codeOf, type ErrorCode } from '../../protocol/core/errors.ts';
import { type Key16, key16Of, type RegionId } from '../../protocol/core/ids.ts';
import { depthOf, sliceOf } from '../../protocol/core/slices.ts';
import { groupOfKey, kindOfPath } from '../../protocol/demand/summary.ts';
import type { Observation } from '../../protocol/demand/window.ts';
import { canonicalHost, canonicalTarget, hostName } from '../../protocol/sites/key.ts';
import { keyingOf } from '../../protocol/sites/keying.ts';
import type { Names } from '../../protocol/sites/resources.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { LogEntry } from '../ingest/logs/formats/entry.ts';
import { prefixOf } from '../platform/address.ts';
import type { Demand } from './cache/observation.ts';

export interface DemandParts {
  readonly sites: Sites;
  readonly geography: Geography;
  readonly names: Names;
}

/** Converts a request that the edge served into an observation of demand, and records its key in `names` if peers may know it. */
export function demandOfEdge(seen: Demand, names: Names, isCold = false): Observation {
  if (seen.shareable) names.learn(seen.key16, { key: seen.key, site: seen.site.id });
  const slice = sliceOf(seen.key);
  return {
    key16: seen.key16,
    site: seen.site.id,
    region: seen.region,
    bytes: seen.bytes,
    size: seen.size,
    clientPrefix: Number.parseInt(seen.clientPrefixHash.slice(0, 8), 16) >>> 0,
    at: seen.at,
    shareable: seen.shareable,
    askedOrigin: seen.askedOrigin ?? false,
    isCold,
    query: seen.query,
    kind: kindOfPath(slice?.file.key ?? seen.key),
    depth: depthOf(slice?.index),
    file: slice && seen.isWholeSlice ? key16Of(slice.file.key, seen.site.secret) : undefined,
    group: groupOfKey(seen.key),
    count: seen.count ?? 1,
  };
}

/**
 * Successful requests in a log after which PoPs may request a URL on their own. A log does not tell whether a response
 * could be stored, and a one-time link must not be repeated.
 */
const SUCCESSES_MIN = 3;
const LOGGED_MAX = 100_000;

/** Reasons why a valid log entry does not count as demand. */
export type NoDemand = 'method-not-cached' | 'status-not-success';

/** Converts log entries into observations of demand. Replaces client addresses with a keyed hash of their prefix. */
export class LogDemand {
  readonly #parts: DemandParts;
  readonly #secret = randomBytes(32);
  readonly #successes = new BoundedMap<Key16, number>(LOGGED_MAX);
  readonly #home: RegionId | undefined;

  /** `home` is the region of clients that cannot be located, instead of the charter's default. */
  constructor(parts: DemandParts, home?: RegionId) {
    this.#home = home;
    this.#parts = parts;
  }

  /** Returns the observation for a log entry, or the reason why the entry does not count. */
  of(seen: LogEntry, defaultHost: string | undefined): Observation | ErrorCode | NoDemand {
    const { sites, geography, names } = this.#parts;
    if (seen.method !== 'GET' && seen.method !== 'HEAD') return 'method-not-cached';
    if (seen.status !== 0 && (seen.status < 200 || seen.status >= 400)) return 'status-not-success';
    try {
      const host = canonicalHost(seen.host || defaultHost || 'localhost', 80);
      const site = sites.ofHost(hostName(host));
      if (!site) return 'HTTP_UNKNOWN_SITE';
      const target = canonicalTarget(host, seen.url, keyingOf(site));
      const key16 = key16Of(target.key, site.secret);
      names.learn(key16, { key: target.key, site: site.id });
      const successes = (this.#successes.get(key16) ?? 0) + 1;
      if (successes <= SUCCESSES_MIN) this.#successes.set(key16, successes);
      const kind = kindOfPath(target.key);
      const prefix = createHmac('sha256', this.#secret)
        .update(prefixOf(seen.client) || seen.client)
        .digest();
      const { by, region } = geography.locateText(seen.client);
      return {
        key16,
        site: site.id,
        region: by === 'default' ? (this.#home ?? region) : region,
        bytes: seen.bytes,
        size: seen.bytes,
        clientPrefix: prefix.readUInt32BE(0),
        at: seen.at,
        shareable: !target.signed && !site.private && successes >= SUCCESSES_MIN,
        query: target.hasQuery,
        kind,
        group: groupOfKey(target.key),
      };
    } catch (error) {
      return codeOf(error, 'INPUT_MALFORMED');
    }
  }
}

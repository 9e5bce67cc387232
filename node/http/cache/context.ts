import type { Site } from '../../../protocol/charter/charter.ts';
import { codeOf } from '../../../protocol/errors.ts';
import type { RegionId } from '../../../protocol/ids.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import type { Blobs } from '../../../protocol/ports/blobs.ts';
import type { Clock, DemandClock } from '../../../protocol/ports/clock.ts';
import type { Log } from '../../../protocol/ports/log.ts';
import type { Metrics } from '../../../protocol/ports/metrics.ts';
import type { ArrivingReplica, Replica, ReplicaIndex, ReplicaSource } from '../../../protocol/replica.ts';
import type { Config } from '../../config/config.ts';
import type { Heuristic } from '../caching/freshness.ts';
import type { OriginClient } from '../connections/origin.ts';
import { EquivalentUrls } from './equivalent-urls.ts';
import type { ServedRequest } from './observation.ts';
import { PartialResponses } from './partial-responses.ts';
import type { Resolved } from './request.ts';
import { StoredResponse } from './stored-response.ts';

export const EDGE_DEFAULTS = {
  staleIfErrorSeconds: 3600,
  clientTimeoutMs: 60_000,
  maxConnections: 16_384,
} as const;

/** What all parts of the edge share. */
export class EdgeContext {
  readonly options: EdgeOptions;
  readonly deps: EdgeDependencies;
  /** Own entry in Via. */
  readonly via: string;
  /** Own name in Cache-Status and Proxy-Status, quoted (RFC 9211 §2). */
  readonly pop: string;
  readonly partialResponses: PartialResponses;
  readonly equivalentUrls = new EquivalentUrls();
  readonly #stored = new WeakMap<Replica, StoredResponse>();

  constructor(options: EdgeOptions, deps: EdgeDependencies) {
    this.options = options;
    this.deps = deps;
    this.via = `1.1 ${/^[\w!#$%&'*+.^`|~-]+$/.test(options.name) ? options.name : 'presage'}`;
    this.pop = `"${options.name.replace(/[^\x20-\x7e]/g, '').replace(/["\\]/g, '')}"`;
    this.partialResponses = new PartialResponses(deps.index, options.heuristic, this.via);
  }

  /** What serving a replica needs; `isPrivate` if its site is private, by default as when it was served last. */
  stored(replica: Replica, isPrivate?: boolean): StoredResponse {
    const known = this.#stored.get(replica);
    if (known && (isPrivate === undefined || known.isPrivate === isPrivate)) return known;
    const made = new StoredResponse(replica, this.options.heuristic, this.via, isPrivate ?? false);
    this.#stored.set(replica, made);
    if (made.variance) this.equivalentUrls.note(replica.key, replica.key16, made.variance);
    return made;
  }

  /** Bytes `start` … `end` (exclusive) of the content. */
  async *read({ body, content }: Replica, start?: number, end?: number): AsyncGenerator<Uint8Array> {
    if (body) yield body.subarray(start, end);
    else yield* this.deps.blobs.read(content, start, end);
  }

  /** Counts a replica that could not be sent, and drops it unless the disk is the cause, which may recover. */
  async lost({ key16, variant }: Replica, error: unknown): Promise<void> {
    const code = codeOf(error);
    this.deps.metrics.count('edge_lost_content_total', { code });
    // A drop that cannot be written holds in memory all the same.
    if (!code.startsWith('STORE_')) await this.deps.index.drop(key16, variant).catch(() => undefined);
  }
}

export interface EdgeOptions {
  /** Name of this PoP in Via and Cache-Status. */
  readonly name: string;
  /** Largest content that is stored, bytes; larger ones are passed on. */
  readonly maxObjectBytes: number;
  /**
   * How long a stale response may stand in for a failing origin if the response itself does not say, demand seconds.
   * 0 turns it off. Never applied against must-revalidate and its like.
   */
  readonly staleIfErrorSeconds: number;
  /** Guessed freshness for responses that state none; by default nothing is guessed. */
  readonly heuristic?: Heuristic;
  /** A client that neither reads nor sends for this long is cut off, real ms. */
  readonly clientTimeoutMs: number;
  /** Connections of one listener at a time. */
  readonly maxConnections: number;
}

export interface EdgeDependencies {
  readonly index: ReplicaIndex;
  readonly blobs: Blobs;
  /** Site of a host name (lower case, without port). The same object for as long as its rules stand. */
  readonly site: (host: string) => Site | undefined;
  /** The host name whose resource a name of its own (`<label>.r.<zone>`) stands for, if it is one. */
  readonly hostOf?: (host: string) => string | undefined;
  readonly fill: PeerFill;
  readonly origin: OriginClient;
  /** Receives how long fetches from origins take. */
  readonly fetchTimes: FetchTimes;
  readonly demand: DemandClock;
  readonly clock: Clock;
  readonly observe: (observation: ServedRequest) => void;
  readonly regionOf: (address: string) => RegionId;
  /** Under which clients' prefixes are hashed, 32 bytes; by default one that dies with the process. */
  readonly clientKey?: Uint8Array;
  readonly log: Log;
  readonly metrics: Metrics;
}

/**
 * Fetches a resource from other PoPs: known holders, else the key's home PoP. `undefined`, or any failure, means that the
 * origin must be asked.
 */
export interface PeerFill {
  fill(
    resource: Pick<Resolved, 'key' | 'key16' | 'site'>,
    options: {
      readonly source: ReplicaSource;
      readonly signal: AbortSignal;
      /** Resolves when a copy may receive `bytes` more; absent if a client waits. */
      readonly pace?: (bytes: number) => Promise<void>;
      /** Resolves when a client waits. */
      readonly awaited: Promise<void>;
    },
  ): Promise<ArrivingReplica | undefined>;
}

/** What the configuration says about the HTTP edge. */
export function edgeOptions(
  { http, storage }: Pick<Config, 'http' | 'storage'>,
  name: string,
): Pick<EdgeOptions, 'name' | 'maxObjectBytes'> & Partial<EdgeOptions> {
  const { heuristic, heuristicMax, staleIfError } = http;
  const seconds = (ms: number) => Math.floor(ms / 1000);
  return {
    name,
    maxObjectBytes: storage.maxObject,
    staleIfErrorSeconds: seconds(staleIfError),
    ...(heuristic > 0 && { heuristic: { fraction: heuristic, maxSeconds: seconds(heuristicMax) } }),
  };
}

import type { Waited } from '../../../protocol/admin/monitoring/waited.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, RegionId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Client } from '../admission/client.ts';
import type { CountedRequest } from '../admission/request.ts';
import type { RequestHead } from '../messages/messages.ts';
import type { Content, Reply } from './reply.ts';
import type { CacheResult, HitKind, Source } from './source.ts';

/** A request that was served or refused, for metrics and the access log. */
export interface FinishedRequest extends Pick<ServedRequest, 'status' | 'bytes' | 'mirrored' | 'count'> {
  readonly head: Omit<RequestHead, 'socket'>;
  readonly client: Client;
  readonly site: SiteId | undefined;
  readonly cache: CacheResult;
  /** Names of the rules that decided something. Requests under the same rules mostly share the array. */
  readonly rules?: readonly string[];
  /** Time until the last byte was written, real ms. */
  readonly durationMs: number;
  /** See `Served.waited`. */
  readonly waited?: Waited | undefined;
}

/** Receives all requests of an edge. */
export interface RequestRecorder {
  /** Runs `serve` for a request that may have to wait for the disk, a peer or the origin. It arrived `startedAt` monotonic ms. */
  around<T>(head: FinishedRequest['head'], startedAt: number, serve: () => T): T;
  /** Called after each response, including error responses. */
  finished(request: FinishedRequest): void;
}

/** Report of a finished request. It does not contain the client's address. */
export interface ServedRequest {
  readonly key16: Key16;
  readonly key: ResourceKey;
  readonly site: Site;
  readonly region: RegionId;
  /**
   * HMAC of the client's /24 or /48, 16 hex digits. Each process has its own key, so hashes cannot be compared across
   * PoPs or restarts.
   */
  readonly clientPrefixHash: string;
  /** Shows whether clients reach this PoP. It is no part of the demand. */
  readonly clientAddress?: string;
  /** Body bytes that were written. A client that disconnected may have received fewer. */
  readonly bytes: number;
  /** Size of the complete body, bytes; 0 if unknown. */
  readonly size: number;
  readonly status: number;
  readonly hit: HitKind;
  /** Whether this is the first use of a proactive replica on this PoP. */
  readonly mirrored: boolean;
  /** Whether this is the first use of a preloaded response since it came into memory. */
  readonly preloaded?: boolean;
  /** Arrival time of the request, demand ms. */
  readonly at: number;
  /** Time until the response head was written, real ms. */
  readonly waitMs: number;
  /** Time until the last byte was written, real ms. */
  readonly durationMs: number;
  /**
   * Whether the request may be reported to other PoPs, which may then request the URL on their own: it had no
   * credential for the origin, and its response can be reused for other clients.
   */
  readonly shareable: boolean;
  readonly query: boolean;
  /** Whether the client waited for its own request to the origin, so that replication saved it no time. */
  readonly askedOrigin?: boolean;
  /** Number of similar requests that this report stands for; 1 by default. `mirrored` applies only to the first. */
  readonly count?: number | undefined;
  /** Set if the request was already sampled: see `Sampler.weigh`. It then replaces `count` as demand. */
  readonly weight?: number | undefined;
}

/** The part of a report that counts as demand. */
export type Demand = Omit<ServedRequest, 'status' | 'hit' | 'mirrored' | 'waitMs' | 'durationMs'> & {
  /** Whether it is a slice that lies wholly in the client's range. */
  readonly isWholeSlice?: boolean;
};

/** The result of a fetch for replication. */
export interface FetchedAhead {
  readonly replica: Replica;
  /** Bytes of the body that were received; 0 for a revalidation. */
  readonly bytes: number;
  /** Whether the origin was asked, also through a parent. */
  readonly isFromOrigin: boolean;
}

/** The result of serving a request. */
export interface Served extends Pick<ServedRequest, 'status' | 'bytes' | 'size' | 'count' | 'weight'> {
  readonly source: Source;
  /** Set if it was already decided whether the request enters `RequestSample`: see its `weigh`. */
  readonly sampled?: number | undefined;
  /** The rule that has kept the request from the cache, if `source` lacks it. */
  readonly rule?: string | undefined;
  /** The headers of the reply. Absent for hits in memory, and in the reports of threads. */
  readonly fields?: Reply['fields'];
  /** The response, if it came from the origin. */
  readonly content?: Content | undefined;
  /** See `ServedRequest.waitMs`. Absent if head and body were written together. */
  readonly waitMs?: number | undefined;
  /** What the request has waited for until its last byte; see `Stopwatch`. Absent if it has not waited. */
  readonly waited?: Waited | undefined;
}

/** Reports a response. The request arrived `at` demand ms and `startedAt` monotonic ms. */
export type OnServed = (
  client: Client,
  requested: CountedRequest,
  at: number,
  startedAt: number,
  served: Served,
) => void;

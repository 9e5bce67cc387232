import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import type { Problem } from '../../../protocol/core/problems.ts';
import type { ArrivingReplica, NamedPop, Replica, ReplicaSource } from '../../../protocol/core/replica.ts';
import type { FetchSource } from '../../../protocol/placement/miss-cost.ts';
import type { ChildRequest, Stripped } from '../../../protocol/replication/parent-messages.ts';
import type { Audits } from '../../../protocol/replication/provenance/audits.ts';
import type { RouteId } from '../../../protocol/sites/routes.ts';
import type { Requester } from '../admission/quotas.ts';
import type { Resolved } from '../admission/request.ts';
import type { Signal } from '../messages/cancellation.ts';
import type { OriginRequest, OriginResponse } from '../origins/origin.ts';
import type { Fields } from '../semantics/fields.ts';

/** The other PoPs, as the edge uses them. `node/http/cluster/` implements this port. */
export interface EdgeCluster {
  /** Whether any PoP is connected. */
  hasPeers(): boolean;
  readonly peers: PeerFill;
  /** If absent, all requests go to the origin directly. */
  readonly parents?: ParentFinder;
  /** If absent, no replica from a peer is audited. */
  readonly audits?: Audits;
  /** If absent, a PoP serves only the removed files that it stores itself. */
  readonly removed?: RemovedAtPeers;
  /** If absent, a PoP knows only its own clients. */
  readonly usualHeaders?: UsualHeadersAtPeers;
}

/** Returns the `Replica.clientHeaders` that are usual for a host at another PoP. Never rejects. */
export type UsualHeadersAtPeers = (site: Resolved['site'], host: string) => Promise<string | undefined>;

/** Yields a pull for each peer that keeps a file which the origin lacks, the quickest first. Nothing rejects. */
export type RemovedAtPeers = (
  resource: Pick<Resolved, 'key16' | 'site'>,
  options: { readonly source: ReplicaSource; readonly awaited: Promise<void> },
) => AsyncIterable<(variant?: string) => Promise<ArrivingReplica | undefined>>;

/**
 * When a fill takes its response from another PoP.
 * - `if-faster`: if that is expected to be faster than the origin, because a client waits, or soon will.
 * - `preferred`: however long that takes.
 * - `younger`: only from the parent, see `Younger`.
 */
export type PeerUse = 'if-faster' | 'preferred' | 'younger';

/** Restricts a fill from peers to a variant that the origin sent or confirmed at most `maxAgeMs` ago, demand time. */
export interface Younger {
  readonly variant: string;
  readonly maxAgeMs: number;
  /** See `Pull.isUnread`. */
  readonly isUnread: boolean;
}

/** PoPs to ask if the origin fails, or is late. */
export interface HedgedPull {
  /** Resolves to true when a response is overdue, or to false when it has settled. If absent, only a failure counts. */
  readonly isLate?: ((response: Promise<unknown>) => Promise<boolean>) | undefined;
  pull(signal: AbortSignal): Promise<ArrivingReplica | undefined>;
}

/** Fetches a resource from other PoPs. After `undefined` or an error, the caller falls back to the origin. */
export interface PeerFill {
  /** Maximum time that a client waits for other PoPs before its fill falls back to the origin, real ms. */
  readonly timeoutMs: number;
  /** Whether a connected PoP is known to store a resource. */
  isHeld?(key16: Key16, announcedSize?: number): boolean;
  /** Returns the connected PoPs that are known to store a resource. */
  holdersOf?(key16: Key16): readonly PopId[];
  /** Returns `uncacheable` if another PoP has just requested the resource, and could not store the response. */
  fill(
    resource: Pick<Resolved, 'key' | 'key16' | 'site'>,
    options: {
      readonly use: PeerUse;
      readonly source: ReplicaSource;
      readonly signal: AbortSignal;
      /** Resolves when a replication may receive `bytes` more; absent if a client waits. */
      readonly pace?: (bytes: number) => Promise<void>;
      /** Resolves when a client waits. */
      readonly awaited: Promise<void>;
      /** The way to the origin, if it is not the direct one. */
      readonly otherwise?: FetchSource | undefined;
      /** The parent on that way, if it stores the resource. */
      readonly holdingParent?: PopId | undefined;
      /** Whether that way spares the origin as a peer would, so that only speed decides between them. */
      readonly endsAtParent?: boolean | undefined;
      /** Set if parents should revalidate the response, with these headers for the origin. */
      readonly onBehalf?: { readonly parents: readonly PopId[]; readonly clientHeaders: string } | undefined;
      /** Set if `holdingParent` could send a long run of slices: the last of them. */
      readonly lastOfRun?: Key16 | undefined;
      /** See `Pull.isBulk`. */
      readonly isBulk?: boolean;
      /** See `Pull.firstByteOf`. */
      readonly firstByteOf?: (size: number) => number | undefined;
      /** See `FillDetails.awaitBatch`. */
      readonly beforeStore?: (() => Promise<void>) | undefined;
      /** Called if PoPs store the resource, but the origin is expected to be faster. */
      readonly onSlowerPeers?: (reserve: HedgedPull) => void;
      /** See `Pull.onOffer`. */
      readonly onOffer?: (offered: Pick<Replica, 'variant' | 'clientHeaders'>) => void;
    } & Partial<Younger>,
  ): Promise<ArrivingReplica | 'uncacheable' | undefined>;
}

/** A GET that a fill leaves to its parents. */
export interface ParentRequest extends Pick<ChildRequest, 'path' | 'headers' | 'isBackground'> {
  readonly stripped?: Stripped | undefined;
  readonly requester: Requester;
  readonly source: Replica['source'];
  readonly signal: Signal;
  readonly interim: OriginRequest['interim'];
  /** Whether a response is one for all clients, and so may continue another. */
  isShareable(response: OriginResponse): boolean;
  /** See `OriginRequest.trustsValidator`. */
  trustsValidator(response: Fields): boolean;
  /** Sends it to the origin, with other headers, if the parents fail during the body. */
  direct(headers: Fields): Promise<OriginResponse>;
  /** Called when a parent's response is given up before its end. */
  left(): void;
}

export interface FromParent {
  readonly response: OriginResponse;
  /** The PoPs through which the response has come. The list may grow while the body is read. */
  readonly sources: readonly NamedPop[];
  /** See `ParentHead.sharedForMs`. */
  readonly sharedForMs: number | undefined;
  /** Returns the list of relays in which the body is at present. */
  list(): number | undefined;
}

/** The way of one fill to the origin, through the cache of another PoP. */
export interface ParentRoute {
  /** The parent, and the one that replaces it. */
  readonly pops: readonly PopId[];
  readonly source: FetchSource;
  /** Whether the request first tries the direct way, which has failed, and takes the parent only if that still holds. */
  readonly isReserve?: boolean;
  /** Whether the first parent stores the file already. */
  readonly isHeld?: boolean;
  /**
   * Like `OriginClient.fetch`. Returns `undefined` if the request must go directly. Throws `CONTENT_UNCACHEABLE` if the
   * response to a background or stripped request is of no use. Absent if the site takes no byte before its hash.
   */
  fetch?(request: ParentRequest): Promise<FromParent | undefined>;
  /** Reports the origin's status for a request that went directly after `fetch`. */
  wentDirectly?(status: number): void;
}

/** A request that another PoP may see. */
export interface LeavingRequest {
  readonly lane: 'anonymous';
  readonly purpose?: string;
  /** See `FillDetails.parent`. */
  readonly parent?: PopId | undefined;
  readonly resolved: Resolved;
  readonly headers: Fields;
}

export interface ParentFinder {
  /** Names the parents that are skipped because the origin fails them. */
  problems(): Problem[];
  /**
   * Returns `undefined` if a request should go directly. One that `isDirect` does, unless this PoP cannot reach the origin.
   * `isCutOff` says that this very request has got no connection to it.
   */
  routeFor(
    request: LeavingRequest,
    use: PeerUse,
    isDirect: boolean,
    isCutOff?: boolean,
  ): ParentRoute | undefined;
  /** Returns the time that the first parent adds to an average miss of a site. */
  detourMs(site: Resolved['site']): number;
  /** Reports how the origin has answered a direct request. A timeout counts as 504. */
  measured(route: RouteId, status: number, firstByteMs: number): void;
}

import type { Key16 } from '../../../protocol/core/ids.ts';
import type { ArrivingReplica, NamedPop, ReplicaSource } from '../../../protocol/core/replica.ts';
import type { Audits } from '../../../protocol/replication/provenance/audits.ts';
import type { Resolved } from '../admission/request.ts';
import type { Signal } from '../messages/cancellation.ts';
import type { OriginResponse } from '../origins/origin.ts';
import type { Fields } from '../semantics/fields.ts';

/** The other PoPs, as the edge uses them. `node/http/cluster/` implements this port. */
export interface EdgeCluster {
  /** Whether any PoP is connected. */
  hasPeers(): boolean;
  readonly peers: PeerFill;
  /** If absent, all requests go to the origin directly. */
  readonly shields?: ShieldFinder;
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
 * - `always`: like `preferred`, and it waits for the fetcher even if the site has `shield = "off"`.
 * - `younger`: only from the fetcher, see `Younger`.
 */
export type PeerUse = 'if-faster' | 'preferred' | 'always' | 'younger';

/** Restricts a fill from peers to a variant that the origin sent or confirmed at most `maxAgeMs` ago, demand time. */
export interface Younger {
  readonly variant: string;
  readonly maxAgeMs: number;
}

/** PoPs to ask if the origin fails, or has not responded after `afterMs`, real ms. */
export interface HedgedPull {
  readonly afterMs: number | undefined;
  pull(signal: AbortSignal): Promise<ArrivingReplica | undefined>;
}

/** Fetches a resource from other PoPs. After `undefined` or an error, the caller falls back to the origin. */
export interface PeerFill {
  /** Whether a connected PoP is known to store a resource. */
  isHeld?(key16: Key16): boolean;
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
      /** Whether to ask only PoPs that store the resource, because they could not use this PoP's own response. */
      readonly holdersOnly?: boolean;
      /** The headers for the origin, in case the request is left to the fetcher. */
      readonly headers?: Fields;
      /** See `Pull.isBulk`. */
      readonly isBulk?: boolean;
      /** Whether this slice is part of the open response to the client's own request. */
      readonly isArriving?: boolean;
      /** Called if that response is no longer needed, because another PoP fetches the file. */
      readonly superseded?: () => void;
      /** Called if PoPs store the resource, but the origin is expected to be faster. */
      readonly onSlowerPeers?: (reserve: HedgedPull) => void;
      /** Called if the fetcher has waited too long for the origin. Returns whether to wait for no other PoP. */
      readonly overdue?: () => boolean;
      /** The client's network, if quotas apply to it. */
      readonly network?: string;
      /** Charges the client for bytes that another PoP has fetched for it. See `Requester.received`. */
      readonly charge?: (bytes: number) => Promise<void> | undefined;
    } & Partial<Younger>,
  ): Promise<ArrivingReplica | 'uncacheable' | undefined>;
}

/** The route of one request to the origin, through another PoP. */
export interface ShieldRoute {
  readonly shield: NamedPop;
  /** Returns `undefined` if the shield has failed before a response. Otherwise like `OriginClient.fetch`. */
  fetch(signal: Signal): Promise<OriginResponse | undefined>;
}

export interface ShieldFinder {
  /** Returns a route for a GET that is expected to be faster than the direct one, if there is any. */
  routeFor(resolved: Resolved, headers: Fields): ShieldRoute | undefined;
}

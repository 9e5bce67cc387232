import type { BlobHash, Key16, PopId, ResourceKey, SiteId } from './ids.ts';

/**
 * Per issuer of purges, the highest matching purge that the fetcher had applied before it sent the request to the
 * origin. Content may be stored, served or taken from a peer only if its fence covers every matching purge known.
 */
export type PurgeFence = ReadonlyMap<PopId, number>;

/** Hybrid logical time (Kulkarni et al. 2014): `time` is ms, `counter` breaks ties within a ms, `pop` between PoPs. */
export interface Stamp {
  readonly time: number;
  readonly counter: number;
  readonly pop: PopId;
}

/** A stored response: one variant of one resource, held by this PoP. */
export interface Replica {
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly site: SiteId;
  /** Canonical values of the request header fields that `Vary` names; empty where nothing varies. */
  readonly variant: string;
  readonly status: number;
  /** End-to-end header fields as the origin sent them, names in lower case, in order. */
  readonly headers: readonly (readonly [name: string, value: string])[];
  readonly content: BlobHash;
  readonly size: number;
  /** The content, if it is stored with the replica. Larger ones are blobs. */
  readonly body?: Uint8Array | undefined;
  /** Demand time (ms) at which the request was sent and the response arrived, for the age of RFC 9111 §4.2.3. */
  readonly requestedAt: number;
  readonly receivedAt: number;
  readonly fence: PurgeFence;
  /** Surrogate keys by which purges find it. */
  readonly tags: readonly string[];
  readonly version: Stamp;
  readonly source: ReplicaSource;
  /** Reserved: the group of companions that are replicated together. */
  readonly group: number;
  /** Reserved: the rules under which it was placed. */
  readonly rules: number;
}

/**
 * Why a replica was stored: a client requested it, another PoP reported a burst (`speculative`), or it was copied for
 * another reason (`plan`).
 */
export type ReplicaSource = 'client' | 'plan' | 'speculative';

/** A replica from another PoP, whose content may still be arriving: `Blobs.read` waits for the rest. */
export interface ArrivingReplica {
  readonly replica: Replica;
  /** The replica once it is stored, or `undefined` if it could not be. Never rejects. */
  readonly stored: Promise<Replica | undefined>;
}

/** A replica whose content has arrived. */
export const arrived = (replica: Replica): ArrivingReplica => ({ replica, stored: Promise.resolve(replica) });

/** A response on its way into the store. Its content is `body`, or a blob. */
export interface FetchedResponse {
  readonly variant: string;
  readonly status: number;
  readonly headers: readonly (readonly [name: string, value: string])[];
  readonly content: BlobHash;
  readonly size: number;
  readonly body?: Uint8Array | undefined;
  readonly requestedAt: number;
  readonly receivedAt: number;
  readonly tags: readonly string[];
  readonly source: ReplicaSource;
}

/** Taken before a request is sent to the origin: fixes which purges were applied by then. */
export interface FetchTicket {
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly site: SiteId;
  /** Position in this PoP's log of applied purges. */
  readonly ordinal: number;
}

/**
 * Whether a replica may be served now. `valid`: as its freshness says. `stale`: only after revalidation with the
 * origin (soft purge, or not reconciled yet under the site's `revalidate` rule). `gone`: never again.
 */
export type Validity = 'valid' | 'stale' | 'gone';

/** What the HTTP edge and the mirror see of the catalogue: synchronous look-ups in memory, the rest asynchronous. */
export interface ReplicaIndex {
  /** Variants of a resource that are in memory. */
  get(key16: Key16): readonly Replica[];
  /** All variants of a resource that are stored here. Never rejects: what cannot be read counts as missing. */
  load(key16: Key16): Promise<readonly Replica[]>;
  validity(replica: Replica): Validity;
  /** To be called before the origin request is sent. */
  begin(key: ResourceKey, key16: Key16, site: SiteId): FetchTicket;
  /**
   * Whether a purge has overtaken the ticket's request: what it brings may then not be given to those who ask now.
   * While `tags` are not known, any purge by tag on the site counts.
   */
  purgedSince(ticket: FetchTicket, tags?: readonly string[]): boolean;
  /** Stores what a ticket's request brought, unless a purge has overtaken it: then `undefined`. Durable when it resolves. */
  store(ticket: FetchTicket, response: FetchedResponse): Promise<Replica | undefined>;
  /** Adopts a replica from a peer if its fence covers all purges known here and no newer version is known. */
  adopt(replica: Replica): Promise<Replica | undefined>;
  /** After 304: the stored header fields renewed (RFC 9111 §4.3.4), the fence raised to the ticket's. */
  refresh(
    ticket: FetchTicket,
    replica: Replica,
    headers: FetchedResponse['headers'],
    requestedAt: number,
    receivedAt: number,
  ): Promise<Replica | undefined>;
  /** Forgets one variant (eviction or invalidation by an unsafe method). */
  drop(key16: Key16, variant: string): Promise<void>;
  /** Marks use, for eviction and for the worth of mirrored bytes. */
  touch(replica: Replica): void;
}

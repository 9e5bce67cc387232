import { coded, type PresageError } from '../../../protocol/errors.ts';
import type { Key16 } from '../../../protocol/ids.ts';
import type { ArrivingReplica, FetchTicket, Replica, ReplicaSource } from '../../../protocol/replica.ts';
import type { Aged } from '../cache/lookup.ts';
import type { Resolved } from '../cache/request.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { Directives } from '../caching/directives.ts';
import type { Fields } from '../caching/fields.ts';
import type { NotStored } from '../caching/storability.ts';
import type { RequestLines } from '../caching/vary.ts';
import type { OriginRequest, OriginResponse } from '../connections/origin.ts';
import type { StreamingBody } from './streaming-body.ts';

/** One request to a peer or the origin, and those who wait for it. */
export class Fill {
  readonly key16: Key16;
  /** Names under which others find it. */
  readonly names = new Set<string>();
  readonly outcome: Promise<Outcome>;
  /** The replica, once it is stored. Never rejects. */
  readonly done: Promise<Replica | undefined>;
  /** A change of the resource overtook the request: its answer is not to be stored. */
  invalidated = false;
  /** The head of its answer has come: who asks from now on is given something older than the question. */
  headReceived = false;
  /** All bytes have come; what is left is to store them. */
  ending = false;
  /** Where it stands among the purges, and the tags of what came, once they are known. */
  ticket: FetchTicket;
  tags: readonly string[] | undefined;
  /** Delays a copy, so that it takes no more than its share of the bandwidth, until a client waits for it. */
  readonly pace: Pace | undefined;
  readonly #awaited = Promise.withResolvers<void>();

  constructor(
    key16: Key16,
    ticket: FetchTicket,
    run: (fill: Fill) => Promise<Outcome>,
    pace: Pace | undefined,
  ) {
    this.key16 = key16;
    this.ticket = ticket;
    this.pace = pace && ((bytes) => Promise.race([pace(bytes), this.awaited]));
    this.outcome = Promise.resolve(this)
      .then(run)
      .catch((error) => ({ kind: 'failed', error: coded(error) }));
    this.done = this.outcome.then((outcome) => ('stored' in outcome ? outcome.stored : undefined));
  }

  /** Resolves when a client waits for the response. */
  get awaited(): Promise<void> {
    return this.#awaited.promise;
  }

  hurry(): void {
    this.#awaited.resolve();
  }
}

/** Resolves when `bytes` more may be received. */
export type Pace = (bytes: number) => Promise<void>;

/** What is to be brought into the store. */
export interface FillRequest {
  readonly resolved: Resolved;
  readonly lines: RequestLines;
  /** Fields for the origin, without conditions and ranges. */
  readonly headers: Fields;
  readonly hasAuthorization: boolean;
  readonly directives: Directives;
  /** The stored response that is to be validated. */
  readonly stored: StoredResponse | undefined;
  /** Whether a stored response stands in if the origin fails, so that its failure need not be passed on. */
  readonly staleIfError: boolean;
  readonly source: ReplicaSource;
  readonly askPeers: boolean;
  /** Set for copies, for which no client waits. */
  readonly pace?: Pace;
  /** Not to be shared with other requests. */
  readonly uncollapsed: boolean;
  readonly ticket?: FetchTicket;
  readonly interim?: NonNullable<OriginRequest['interim']>;
}

/** What came of it. */
export type Outcome =
  /** It is in the store, or arriving from a peer, or the origin has confirmed the stored response. */
  | (ArrivingReplica & { readonly kind: 'stored'; readonly how: 'peer' | 'revalidated' })
  /** It is on its way into the store and can be read at once. */
  | Streaming
  /** It cannot be stored; whoever began the fill may pass it on, the others ask for themselves. */
  | {
      readonly kind: 'uncacheable';
      readonly response: OriginResponse;
      readonly why: NotStored | 'size' | 'framing';
    }
  | { readonly kind: 'failed'; readonly error: PresageError };

/** Its age and lifetime say how long it may answer requests beside the one that brought it. */
export interface Streaming extends Aged {
  readonly kind: 'streaming';
  readonly status: number;
  /** As the origin sent them, for the client that began the fill. */
  readonly received: Fields;
  /** As they are stored, for all others. */
  readonly headers: Fields;
  readonly names: readonly string[];
  readonly variant: string;
  readonly body: StreamingBody;
  readonly length: number | undefined;
  /** The replica, or nothing if it could not be stored. Never rejects. */
  readonly stored: Promise<Replica | undefined>;
}

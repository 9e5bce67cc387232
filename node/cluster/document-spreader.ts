import type { ActorContext, ActorReply, Behavior } from '../../actors/kernel/actor.ts';
import { begin, type Steps, wait } from '../../actors/kernel/steps.ts';
import {
  type Enclosures,
  FAREWELL_PROTOCOL,
  isEmpty,
  STANDING_PROTOCOL,
  type Standing,
  type StandingMessage,
} from '../../protocol/cluster/charter/standing.ts';
import type { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { coded, codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';

/** Timeout of a call, real ms. It allows for 512 KiB over a slow connection. */
export const CALL_MS = 15_000;
/** Bounds of the exponential backoff after a failed comparison, real ms. */
const RETRY_MS = 250;
const RETRY_MAX_MS = 30_000;

/** The documents of this PoP. */
export interface DocumentHolder {
  standing(): Standing;
  /** Returns the documents that are newer than those of a peer. */
  newerThan(standing: Standing): Enclosures;
  /** Verifies documents, and applies the newer ones. Throws a `PresageError` for an invalid one. */
  take(enclosed: Enclosures): void;
}

export interface SpreaderDeps {
  readonly streams: Streams;
  readonly peers: Peers;
  readonly holder: DocumentHolder;
  /** What each peer has reported last. It outlives a restart of the actor. */
  readonly standings: BoundedMap<PopId, Standing>;
}

export type SpreaderMessage =
  /** The standing of this PoP has changed. */
  | { readonly type: 'changed' }
  | { readonly type: 'compare'; readonly peer: PopId; readonly reply: ActorReply<Standing> };

/** Public messages, and the private ones that only the actor itself can send. */
export type SpreaderInput =
  SpreaderMessage | { readonly type: 'due'; readonly peer: PopId; readonly pauseMs: number };

/** Compares the operator's documents with each peer when it connects, and with all when those of this PoP change. */
export class Spreader implements Behavior<SpreaderInput> {
  readonly #deps: SpreaderDeps;
  readonly #context: ActorContext<SpreaderInput>;
  readonly #unwatch: () => void;
  /** Peers with a comparison in progress, and whether another one must follow. */
  readonly #comparing = new Map<PopId, boolean>();
  /** The functions that cancel the retries. */
  readonly #retries = new Map<PopId, () => void>();

  constructor(deps: SpreaderDeps, context: ActorContext<SpreaderInput>) {
    this.#deps = deps;
    this.#context = context;
    deps.streams.handle(STANDING_PROTOCOL, (from, request) =>
      context.serve(() => this.#answer(from, request)),
    );
    deps.streams.handle(FAREWELL_PROTOCOL, async (from, members) => {
      await context.serve(() => this.#take(from, { members }));
      return new Uint8Array();
    });
    this.#unwatch = deps.peers.watch((peer, up) => {
      if (up) context.send({ type: 'due', peer, pauseMs: RETRY_MS });
    });
    context.send({ type: 'changed' });
  }

  receive(message: SpreaderInput): void {
    switch (message.type) {
      case 'changed':
        for (const peer of this.#deps.peers.connected())
          void begin(this.#context, this.#follow(peer, RETRY_MS));
        break;
      case 'due':
        void begin(this.#context, this.#follow(message.peer, message.pauseMs));
        break;
      case 'compare':
        void begin(this.#context, this.#report(message.peer, message.reply));
        break;
      default:
        message satisfies never;
    }
  }

  release(): void {
    this.#unwatch();
  }

  #answer(from: PopId, request: StandingMessage): StandingMessage {
    const { holder } = this.#deps;
    this.#learn(from, request);
    return { standing: holder.standing(), enclosed: holder.newerThan(request.standing) };
  }

  #learn(peer: PopId, { standing, enclosed }: StandingMessage): void {
    this.#deps.standings.set(peer, standing);
    this.#take(peer, enclosed);
  }

  #take(peer: PopId, enclosed: Enclosures): void {
    try {
      this.#deps.holder.take(enclosed);
    } catch (error) {
      if (!(error instanceof PresageError)) throw error;
      this.#context.metrics.count('errors_total', { code: error.code });
      this.#context.log.debug('document of a peer rejected', { peer, code: error.code });
    }
  }

  /** Compares with a connected peer, and again later unless both then have the same documents. */
  *#follow(peer: PopId, pauseMs: number): Steps {
    const { peers, streams, holder, standings } = this.#deps;
    this.#retries.get(peer)?.();
    this.#retries.delete(peer);
    if (!peers.connected().includes(peer)) return;
    // The peer may have gone back to an older release.
    if (!streams.speaks(peer, STANDING_PROTOCOL)) return void standings.delete(peer);
    if (this.#comparing.has(peer)) return void this.#comparing.set(peer, true);
    this.#comparing.set(peer, false);
    let isSettled = false;
    try {
      isSettled = isEmpty(holder.newerThan(yield* this.#compare(peer)));
    } catch (error) {
      this.#context.log.debug('documents could not be compared', { peer, code: codeOf(error) });
    }
    if (this.#comparing.get(peer)) this.#context.send({ type: 'due', peer, pauseMs: RETRY_MS });
    else if (!isSettled) {
      const retry = { type: 'due', peer, pauseMs: Math.min(2 * pauseMs, RETRY_MAX_MS) } as const;
      this.#retries.set(peer, this.#context.schedule(pauseMs, retry));
    }
    this.#comparing.delete(peer);
  }

  *#report(peer: PopId, reply: ActorReply<Standing>): Steps {
    try {
      reply.ok(yield* this.#compare(peer));
    } catch (error) {
      reply.fail(coded(error));
    }
  }

  /** The first call encloses nothing, because the peer may have received the documents from another PoP. */
  *#compare(peer: PopId): Steps<Standing> {
    const standing = yield* this.#call(peer, {});
    const newer = this.#deps.holder.newerThan(standing);
    return isEmpty(newer) ? standing : yield* this.#call(peer, newer);
  }

  *#call(peer: PopId, enclosed: Enclosures): Steps<Standing> {
    const { streams, holder } = this.#deps;
    const request = { standing: holder.standing(), enclosed };
    const reply = yield* wait(streams.call(peer, STANDING_PROTOCOL, request, { deadlineMs: CALL_MS }));
    this.#learn(peer, reply);
    return reply.standing;
  }
}

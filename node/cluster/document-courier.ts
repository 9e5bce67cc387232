import type { ActorContext, Behavior } from '../../actors/kernel/actor.ts';
import { begin, type Steps, wait } from '../../actors/kernel/steps.ts';
import { DOCUMENT_PROTOCOL, type WantedDocument } from '../../protocol/cluster/charter/messages.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Random } from '../../protocol/core/ports/random.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';

/** Timeout of a request, real ms. It allows for 512 KiB over a slow connection. */
const DEADLINE_MS = 15_000;
/** Maximum number of peers that are queried in one round. */
const PEERS_PER_ROUND = 8;
/** Bounds of the exponential backoff between rounds, real ms. */
const RETRY_MS = 500;
const RETRY_MAX_MS = 10_000;

export interface CourierDeps {
  readonly streams: Streams;
  readonly peers: Peers;
  readonly random: Random;
}

export type DocumentSource = (wanted: WantedDocument) => Uint8Array | undefined;

interface Search {
  readonly wanted: WantedDocument;
  needed(): boolean;
  /** Returns whether the document ends the search. Throws if it is invalid. */
  accept(signed: Uint8Array): boolean;
  abandon(): void;
}

interface Timer {
  /** Monotonic ms. */
  readonly dueAt: number;
  act(): void;
}

/** Pending work of the actor. It outlives a restart, because callers do not repeat requests. */
export class Duties {
  readonly sources: DocumentSource[] = [];
  readonly searches = new Set<Search>();
  readonly timers = new Set<Timer>();
}

export type CourierMessage =
  | { readonly type: 'offer'; readonly source: DocumentSource }
  | { readonly type: 'obtain'; readonly search: Search }
  | { readonly type: 'after'; readonly timer: Timer };

/** Public messages, and the private ones that only the actor itself can send. */
export type CourierInput =
  | CourierMessage
  | { readonly type: 'round'; readonly search: Search; readonly pauseMs: number }
  | { readonly type: 'due'; readonly timer: Timer };

/** The actor of `DocumentExchange`. */
export class Courier implements Behavior<CourierInput> {
  readonly #deps: CourierDeps;
  readonly #duties: Duties;
  readonly #context: ActorContext<CourierInput>;

  constructor(deps: CourierDeps, duties: Duties, context: ActorContext<CourierInput>) {
    this.#deps = deps;
    this.#duties = duties;
    this.#context = context;
    deps.streams.handle(DOCUMENT_PROTOCOL, (_from, wanted) => context.serve(() => this.#find(wanted)));
    for (const search of duties.searches) context.schedule(RETRY_MS, { type: 'obtain', search });
    for (const timer of duties.timers) context.send({ type: 'after', timer });
  }

  receive(message: CourierInput): void {
    const { sources, searches, timers } = this.#duties;
    switch (message.type) {
      case 'offer':
        sources.push(message.source);
        break;
      case 'obtain':
        searches.add(message.search);
        void begin(this.#context, this.#round(message.search, RETRY_MS));
        break;
      case 'round':
        if (message.search.needed()) void begin(this.#context, this.#round(message.search, message.pauseMs));
        else this.#abandon(message.search);
        break;
      case 'after': {
        const { timer } = message;
        timers.add(timer);
        const delayMs = Math.max(0, timer.dueAt - this.#context.clock.monotonic());
        this.#context.schedule(delayMs, { type: 'due', timer });
        break;
      }
      case 'due':
        timers.delete(message.timer);
        message.timer.act();
        break;
      default:
        message satisfies never;
    }
  }

  stop(): void {
    for (const search of this.#duties.searches) this.#abandon(search);
  }

  #find(wanted: WantedDocument): Uint8Array | undefined {
    for (const source of this.#duties.sources) {
      const signed = source(wanted);
      if (signed) return signed;
    }
    return undefined;
  }

  /** Queries peers one by one. If none has the document, the next round follows after `pauseMs`. */
  *#round(search: Search, pauseMs: number): Steps {
    for (const peer of this.#sample()) {
      if (!search.needed()) return this.#abandon(search);
      if (yield* this.#ask(peer, search)) return void this.#duties.searches.delete(search);
    }
    this.#context.schedule(pauseMs, { type: 'round', search, pauseMs: Math.min(2 * pauseMs, RETRY_MAX_MS) });
  }

  #abandon(search: Search): void {
    this.#duties.searches.delete(search);
    search.abandon();
  }

  *#ask(peer: PopId, { wanted, accept }: Search): Steps<boolean> {
    const { log, metrics } = this.#context;
    try {
      const call = this.#deps.streams.call(peer, DOCUMENT_PROTOCOL, wanted, { deadlineMs: DEADLINE_MS });
      // `wait` would give a code to an error of the transport, which would then be counted.
      const [reply] = yield* wait(Promise.allSettled([call]));
      if (reply.status === 'rejected') throw reply.reason;
      return reply.value !== undefined && accept(reply.value);
    } catch (error) {
      const code = codeOf(error);
      if (error instanceof PresageError && !code.startsWith('PEER_')) metrics.count('errors_total', { code });
      log.debug('document request failed', { peer, kind: wanted.kind, code });
      return false;
    }
  }

  /** Returns a random sample of the connected peers, so that not all PoPs query the same one. */
  #sample(): PopId[] {
    const { peers, random } = this.#deps;
    const order = peers.connected().map((peer) => ({ peer, at: random.float() }));
    return order
      .sort((a, b) => a.at - b.at)
      .slice(0, PEERS_PER_ROUND)
      .map(({ peer }) => peer);
  }
}

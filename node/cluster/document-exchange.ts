import { DOCUMENT_PROTOCOL, type WantedDocument } from '../../protocol/charter/messages.ts';
import { codeOf, PresageError } from '../../protocol/errors.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Random } from '../../protocol/ports/random.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import { sleep } from '../../protocol/ports/waiting.ts';

/** Timeout of a request, real ms. It allows for 512 KiB over a slow connection. */
const DEADLINE_MS = 15_000;
/** Maximum number of peers that are queried in one round. */
const PEERS_PER_ROUND = 8;
/** Bounds of the exponential backoff between rounds, real ms. */
const RETRY_MS = 500;
const RETRY_MAX_MS = 10_000;

export interface DocumentExchangeDeps {
  readonly streams: Streams;
  readonly peers: Peers;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly metrics: Metrics;
}

/** Serves operator documents to peers, and fetches missing ones from them. */
export class DocumentExchange {
  readonly #deps: DocumentExchangeDeps;
  readonly #sources: ((wanted: WantedDocument) => Uint8Array | undefined)[] = [];
  readonly #waiting = new Set<() => void>();
  #closed = false;

  constructor(deps: DocumentExchangeDeps) {
    this.#deps = deps;
    deps.streams.handle(DOCUMENT_PROTOCOL, async (_from, wanted) => {
      for (const source of this.#sources) {
        const signed = source(wanted);
        if (signed) return signed;
      }
      return undefined;
    });
  }

  /** Adds a source of documents for the requests of peers. */
  offer(source: (wanted: WantedDocument) => Uint8Array | undefined): void {
    this.#sources.push(source);
  }

  /**
   * Queries peers one by one until `accept` returns a value. `accept` must verify the document and throw if it is
   * invalid. Returns `undefined` once `needed` returns false or the exchange is closed.
   */
  async obtain<T>(
    wanted: WantedDocument,
    accept: (signed: Uint8Array) => T,
    needed: () => boolean,
  ): Promise<T | undefined> {
    const { clock } = this.#deps;
    for (let pauseMs = RETRY_MS; ; pauseMs = Math.min(2 * pauseMs, RETRY_MAX_MS)) {
      for (const peer of this.#sample()) {
        if (this.#closed || !needed()) return undefined;
        const found = await this.#ask(peer, wanted, accept);
        if (found !== undefined) return found;
      }
      await sleep(clock, pauseMs);
      if (this.#closed || !needed()) return undefined;
    }
  }

  /** Calls `act` once after `delayMs`, real time, unless closed by then. */
  after(delayMs: number, act: () => void): void {
    if (this.#closed) return;
    const cancel = this.#deps.clock.after(delayMs, () => {
      this.#waiting.delete(cancel);
      act();
    });
    this.#waiting.add(cancel);
  }

  /** Cancels the timers of `after`, which would keep the process alive. */
  close(): void {
    this.#closed = true;
    for (const cancel of this.#waiting) cancel();
    this.#waiting.clear();
  }

  async #ask<T>(
    peer: Peers['self'],
    wanted: WantedDocument,
    accept: (signed: Uint8Array) => T,
  ): Promise<T | undefined> {
    const { streams, log, metrics } = this.#deps;
    try {
      const signed = await streams.call(peer, DOCUMENT_PROTOCOL, wanted, { deadlineMs: DEADLINE_MS });
      return signed && accept(signed);
    } catch (error) {
      const code = codeOf(error);
      if (error instanceof PresageError && !code.startsWith('PEER_')) metrics.count('errors_total', { code });
      log.debug('document request failed', { peer, kind: wanted.kind, code });
      return undefined;
    }
  }

  /** Returns a random sample of the connected peers, so that not all PoPs query the same one. */
  #sample(): Peers['self'][] {
    const { peers, random } = this.#deps;
    const order = peers.connected().map((peer) => ({ peer, at: random.float() }));
    return order
      .sort((a, b) => a.at - b.at)
      .slice(0, PEERS_PER_ROUND)
      .map(({ peer }) => peer);
  }
}

import type { PopId } from '../../core/ids.ts';
import type { Ledger } from './ledger.ts';
import {
  expectReply,
  MAX_DIGEST_ROWS,
  MAX_IDS_PER_FRAME,
  MAX_NOTICES_PER_FRAME,
  type NoticesCall,
  type NoticesReply,
} from './messages.ts';
import { type Notice, type UnverifiedNotice, unverifiedOf } from './notice.ts';
import type { BatchDifference } from './steps.ts';

/** Maximum number of comparisons with one peer in a row, each of up to 64,000 ids, in case the peer never agrees. */
const MAX_ROUNDS = 32;

/**
 * Reconciles this PoP's ledger with that of one peer, call by call: first the digests, then the notices that either
 * side is missing. It is complete when this PoP has requested all notices that the peer listed, and sent all others.
 */
export class Reconciliation {
  /** As of the last reply. Purges in batches are in no ledger, so equal ledgers alone prove nothing. */
  batches: BatchDifference = 'none';
  /** Whether the peer had missed no purge when it listed its notices. */
  isPeerSure = false;
  readonly #ledger: Ledger;
  #queue: NoticesCall[] = [];
  #pending: NoticesCall | undefined;
  #rounds = 0;
  #compareAgain = true;
  readonly #ownSeq: number;
  /** Ids of this PoP's notices that the peer lacks. */
  readonly #undelivered = new Set<string>();

  constructor(ledger: Ledger) {
    this.#ledger = ledger;
    this.#ownSeq = ledger.receipts.lastSeq;
  }

  /** Number up to which the peer has all notices of this PoP, if the reconciliation has proven that. */
  get deliveredSeq(): number | undefined {
    return this.complete && this.batches === 'none' && this.#undelivered.size === 0
      ? this.#ownSeq
      : undefined;
  }

  get complete(): boolean {
    return !this.#compareAgain && this.#queue.length === 0 && !this.#pending && this.batches !== 'missing';
  }

  /** Returns the next call, or `undefined` at the end. */
  next(): NoticesCall | undefined {
    let call = this.#queue.shift();
    if (!call && this.#compareAgain && this.#rounds < MAX_ROUNDS) {
      this.#rounds += 1;
      this.#compareAgain = false;
      call = { type: 'compare', digest: this.#ledger.digest().slice(0, MAX_DIGEST_ROWS) };
    }
    this.#pending = call;
    return call;
  }

  /** Handles the reply to the last call. Throws `WIRE_SCHEMA`; the reconciliation is then over. */
  answered(received: NoticesReply): {
    fetched: readonly UnverifiedNotice[];
    acknowledged: readonly string[];
  } {
    const call = this.#pending;
    this.#pending = undefined;
    switch (call?.type) {
      case 'compare': {
        const reply = expectReply(received, 'compare');
        this.#compareAgain = reply.more;
        if (this.#rounds === 1) this.isPeerSure = reply.isSure;
        return { fetched: [], acknowledged: this.#plan(reply.ids) };
      }
      case 'fetch':
        return { fetched: expectReply(received, 'fetch').notices, acknowledged: [] };
      case 'push': {
        const { acknowledged } = expectReply(received, 'push');
        for (const id of acknowledged) this.#undelivered.delete(id);
        return { fetched: [], acknowledged };
      }
      case undefined:
        return { fetched: [], acknowledged: [] };
    }
  }

  /** Queues the fetches and pushes. Returns the ids that both sides have. */
  #plan(theirs: ReadonlyMap<PopId, readonly string[]>): string[] {
    const shared: string[] = [];
    const push: Notice[] = [];
    let wanted = new Map<PopId, string[]>();
    let count = 0;
    for (const [issuer, ids] of theirs) {
      const ours = new Set(this.#ledger.ids(issuer));
      for (const id of ids) {
        if (ours.has(id)) {
          shared.push(id);
          continue;
        }
        wanted.getOrInsertComputed(issuer, () => []).push(id);
        count += 1;
        if (count < MAX_NOTICES_PER_FRAME) continue;
        this.#queue.push({ type: 'fetch', wanted });
        wanted = new Map();
        count = 0;
      }
      push.push(...this.#ledger.missing(issuer, new Set(ids)));
    }
    for (const { issuer, id } of push) if (issuer === this.#ledger.self) this.#undelivered.add(id);
    if (count > 0) this.#queue.push({ type: 'fetch', wanted });
    for (let at = 0; at < push.length; at += MAX_NOTICES_PER_FRAME) {
      const notices = push.slice(at, at + MAX_NOTICES_PER_FRAME).map(unverifiedOf);
      this.#queue.push({ type: 'push', notices });
    }
    return shared;
  }
}

/**
 * Answers a comparison. An id in the reply counts as an acknowledgment, so notices that are not on disk yet
 * (`isVolatile`) are left out.
 */
export function answerCompare(
  ledger: Ledger,
  call: Extract<NoticesCall, { type: 'compare' }>,
  isVolatile: (id: string) => boolean,
  isSure: boolean,
): NoticesReply {
  const ids = new Map<PopId, string[]>();
  let count = 0;
  for (const issuer of ledger.differing(call.digest)) {
    const known = [...ledger.ids(issuer)].filter((id) => !isVolatile(id));
    const isFull = count + known.length > MAX_IDS_PER_FRAME || ids.size >= MAX_DIGEST_ROWS;
    if (ids.size > 0 && isFull) return { type: 'compare', ids, more: true, isSure };
    count += known.length;
    ids.set(issuer, known);
  }
  return { type: 'compare', ids, more: false, isSure };
}

/** Answers a request for notices. Those that this PoP no longer has are left out. */
export function answerFetch(ledger: Ledger, call: Extract<NoticesCall, { type: 'fetch' }>): NoticesReply {
  const wanted = [...call.wanted].flatMap(([issuer, ids]) => ids.map((id) => ledger.get(issuer, id)));
  const notices = wanted.filter((notice) => notice !== undefined).slice(0, MAX_NOTICES_PER_FRAME);
  return { type: 'fetch', notices: notices.map(unverifiedOf) };
}

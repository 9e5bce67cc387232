import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import {
  type Notice,
  type NoticeKind,
  type NoticeKinds,
  readNotice,
  type Sign,
  signNotice,
  type UnverifiedNotice,
} from './notice.ts';
import { Receipts } from './receipts.ts';

/** Maximum number of issuers, far above the few hundred PoPs of a cluster. */
const MAX_ISSUERS = 4_096;

/** Summary of one issuer's notices, for comparison: equal digests mean equal sets. */
export interface IssuerDigest {
  readonly issuer: PopId;
  readonly count: number;
  /** Exclusive or of the ids, 16 hex digits. */
  readonly sum: string;
}

interface Issuer {
  readonly notices: Map<string, Notice>;
  sum: bigint;
}

export interface LedgerOptions {
  readonly self: PopId;
  readonly sign: Sign;
  readonly kinds: readonly NoticeKind[];
}

/**
 * All notices that are in effect on this PoP. Each kind drops notices that later ones replace. PoPs that have received
 * the same notices have the same ledger, regardless of order and duplicates.
 */
export class Ledger {
  readonly self: PopId;
  readonly receipts = new Receipts();
  readonly #sign: Sign;
  readonly #kinds: NoticeKinds;
  readonly #issuers = new Map<PopId, Issuer>();
  #lastOwnSeq = 0;

  constructor({ self, sign, kinds }: LedgerOptions) {
    this.self = self;
    this.#sign = sign;
    this.#kinds = new Map(kinds.map((kind) => [kind.name, kind]));
  }

  get size(): number {
    let size = 0;
    for (const { notices } of this.#issuers.values()) size += notices.size;
    return size;
  }

  get lastOwnSeq(): number {
    return this.#lastOwnSeq;
  }

  /** Continues after a number that was stored apart from the notices. */
  restoreOwnSeq(seq: number): void {
    this.#lastOwnSeq = Math.max(this.#lastOwnSeq, seq);
  }

  kind(name: string): NoticeKind {
    const kind = this.#kinds.get(name);
    if (!kind) throw new PresageError('INTERNAL', `no kind of notice is called ${name}`);
    return kind;
  }

  /**
   * Numbers and signs notices of this PoP without applying them. The caller first writes them to disk, then applies and
   * sends them: if a number took effect before it was durable, it could be used again after a crash, and content fenced
   * by the first purge with this number would pass the second. Throws if a limit of the kind is reached.
   */
  prepare(name: string, bodies: readonly unknown[], now: number): Notice[] {
    const kind = this.kind(name);
    return bodies.map((body) => {
      const seq = Math.max(this.#lastOwnSeq + 1, Math.floor(now));
      const notice = signNotice({ issuer: this.self, seq, body }, kind, this.#sign);
      kind.checkLimits(notice, now);
      this.#lastOwnSeq = seq;
      return notice;
    });
  }

  /** Reads a notice without verifying its signature. Throws `WIRE_*`. */
  read(unverified: UnverifiedNotice): Notice {
    return readNotice(unverified, this.#kinds);
  }

  /**
   * Puts a notice into effect and returns the notices that it replaces, or `undefined` if it changes nothing. Throws
   * `MAILBOX_FULL` if there are too many issuers.
   */
  apply(notice: Notice): readonly Notice[] | undefined {
    if (notice.issuer === this.self) this.restoreOwnSeq(notice.seq);
    const issuer = this.#issuers.get(notice.issuer) ?? { notices: new Map(), sum: 0n };
    if (issuer.notices.has(notice.id)) return undefined;
    if (issuer.notices.size === 0 && this.#issuers.size >= MAX_ISSUERS)
      throw new PresageError('MAILBOX_FULL', 'too many issuers of notices');
    const replaced = this.kind(notice.kind).apply(notice);
    if (!replaced) return undefined;
    if (notice.issuer === this.self) this.receipts.issued(notice);
    this.#issuers.set(notice.issuer, issuer);
    issuer.notices.set(notice.id, notice);
    issuer.sum ^= numberOf(notice.id);
    for (const one of replaced) this.#forget(one);
    return replaced;
  }

  /** Ends the effect of notices whose time has passed, and returns them. */
  expire(now: number): Notice[] {
    const expired = [...this.#kinds.values()].flatMap((kind) => kind.expire(now));
    for (const notice of expired) this.#forget(notice);
    return expired;
  }

  #forget({ issuer, id }: Notice): void {
    const known = this.#issuers.get(issuer);
    if (!known?.notices.delete(id)) return;
    known.sum ^= numberOf(id);
    if (known.notices.size === 0) this.#issuers.delete(issuer);
  }

  get(issuer: PopId, id: string): Notice | undefined {
    return this.#issuers.get(issuer)?.notices.get(id);
  }

  /** Ids of one issuer's notices. */
  ids(issuer: PopId): Iterable<string> {
    return this.#issuers.get(issuer)?.notices.keys() ?? [];
  }

  /** Notices of one issuer whose ids are not in `known`. */
  missing(issuer: PopId, known: ReadonlySet<string>): Notice[] {
    return [...(this.#issuers.get(issuer)?.notices.values() ?? [])].filter(({ id }) => !known.has(id));
  }

  *list(): Iterable<Notice> {
    for (const { notices } of this.#issuers.values()) yield* notices.values();
  }

  digest(): IssuerDigest[] {
    return [...this.#issuers].map(([issuer, { notices, sum }]) => ({
      issuer,
      count: notices.size,
      sum: sum.toString(16).padStart(16, '0'),
    }));
  }

  /** Returns the issuers whose notices on this PoP differ from a digest. */
  differing(digest: readonly IssuerDigest[]): PopId[] {
    const theirs = new Map(digest.map((row) => [row.issuer, row]));
    const different = this.digest().filter(({ issuer, count, sum }) => {
      const other = theirs.get(issuer);
      return other?.count !== count || other.sum !== sum;
    });
    const unknown = digest.filter(({ issuer }) => !this.#issuers.has(issuer));
    return [...different, ...unknown].map(({ issuer }) => issuer);
  }
}

const numberOf = (id: string): bigint => BigInt(`0x${id}`);

import * as v from 'valibot';
import { isAbsurdVersion, isInFuture } from '../core/clock-steps.ts';
import { PresageError } from '../core/errors.ts';
import type { PopId } from '../core/ids.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { record } from '../core/wire/fields.ts';
import type { Value } from '../core/wire/packing.ts';
import { indexIn, popId, text, uint } from '../core/wire/schemas.ts';
import type { Notice, NoticeKind } from '../purge/notices/notice.ts';

/** TTL of a PoP's address records, seconds. It determines how soon clients follow a routing change. */
export const ANSWER_TTL_SECONDS = 30;
/** Time from a drain until no client has the PoP's address, ms. DNS threads get new tables within the extra second. */
export const CLIENTS_LEAVE_MS = (ANSWER_TTL_SECONDS + 1) * 1_000;
/** Maximum length of a reason, characters. */
export const MAX_REASON_LENGTH = 200;
/** Maximum number of PoPs for which one issuer has notices. */
const MAX_OF_ISSUER = 1_024;

/** DNS avoids PoPs that an operator has `drained`, and those that are `stopping` after a signal. */
const STATES = ['serving', 'drained', 'stopping'] as const;

const drain = record({
  pop: popId,
  /** Orders the notices about one PoP: Unix ms, or one more than the previous version if that is higher. */
  version: uint(),
  state: indexIn(STATES),
  /** Unix ms. */
  since: uint(),
  /** When the PoP returns by itself, Unix ms. */
  until: v.nullable(uint()),
  reason: text(MAX_REASON_LENGTH),
});
/** The start or the end of a PoP's time without new clients. */
export type Drain = Value<typeof drain>;

export type DrainNotice = Notice<Drain>;

const DRAIN = messageCodec('drain', drain);

/** The last notice of each issuer about each PoP. Of those about one PoP, the highest version counts. */
export class DrainNotices implements NoticeKind<Drain> {
  readonly name = 'drain';
  /** Otherwise, an earlier drain would return when the PoP that ended it leaves the cluster. */
  readonly outlivesCertificate = true;
  readonly encode = DRAIN.encode;
  readonly decode = DRAIN.decode;
  readonly #byIssuer = new Map<PopId, Map<PopId, DrainNotice>>();
  readonly #latest = new Map<PopId, DrainNotice>();
  readonly #listeners = new Set<(notice: DrainNotice) => void>();

  latest(pop: PopId): DrainNotice | undefined {
    return this.#latest.get(pop);
  }

  /** Returns the notices of an issuer that are the latest for their PoP. */
  latestBy(issuer: PopId): DrainNotice[] {
    const notices = [...(this.#byIssuer.get(issuer)?.values() ?? [])];
    return notices.filter((notice) => this.latest(notice.body.pop) === notice);
  }

  /** Returns the body of a notice that replaces all known ones about a PoP. */
  next(pop: PopId, state: Drain['state'], now: number): Drain {
    const since = Math.floor(now);
    const version = Math.max(since, (this.latest(pop)?.body.version ?? 0) + 1);
    return { pop, version, state, since, until: null, reason: '' };
  }

  /** Calls `listener` with each notice that becomes the latest for its PoP. */
  watch(listener: (notice: DrainNotice) => void): void {
    this.#listeners.add(listener);
  }

  /** Throws `WIRE_ORIGIN`, `WIRE_FUTURE` or `WIRE_TOO_MANY`. */
  checkLimits({ issuer, body: { pop, state, version } }: DrainNotice, now: number): void {
    if (state === 'stopping' && pop !== issuer)
      throw new PresageError('WIRE_ORIGIN', 'only a PoP itself can report that it is stopping');
    if (isAbsurdVersion(version, now))
      throw new PresageError('WIRE_FUTURE', 'the drain is dated in the future');
    const known = this.#byIssuer.get(issuer);
    if (known && !known.has(pop) && known.size >= MAX_OF_ISSUER)
      throw new PresageError('WIRE_TOO_MANY', `${issuer} has drained too many PoPs`);
  }

  apply(notice: DrainNotice): readonly DrainNotice[] | undefined {
    const { pop } = notice.body;
    const known = this.#byIssuer.get(notice.issuer) ?? new Map<PopId, DrainNotice>();
    const earlier = known.get(pop);
    if (earlier && !isLater(notice, earlier)) return undefined;
    this.#byIssuer.set(notice.issuer, known.set(pop, notice));
    const latest = this.#latest.get(pop);
    if (!latest || isLater(notice, latest)) {
      this.#latest.set(pop, notice);
      for (const listener of this.#listeners) listener(notice);
    }
    return earlier ? [earlier] : [];
  }

  /** A drain that has ended is kept, because it overrides earlier ones of other issuers. */
  expire(): readonly DrainNotice[] {
    return [];
  }
}

/** Compares ids if the versions are equal, so that all PoPs choose the same notice. */
const isLater = (one: DrainNotice, other: DrainNotice): boolean =>
  one.body.version === other.body.version ? one.id > other.id : one.body.version > other.body.version;

interface Cluster {
  /** Unix ms. */
  now(): number;
  /** All PoPs with a valid certificate, this one included. */
  members(): readonly PopId[];
}

/**
 * The drains that are in effect. A PoP can drain others, because a lost PoP cannot drain itself. It can drain only a
 * third of the cluster, so that a faulty PoP cannot attract all clients.
 */
export class Drains {
  readonly notices: DrainNotices;
  readonly #cluster: Cluster;
  /** Monotonic ms. */
  readonly #seenAt = new WeakMap<DrainNotice, number>();

  constructor(notices: DrainNotices, cluster: Cluster) {
    this.notices = notices;
    this.#cluster = cluster;
  }

  /** Returns the notice by which an operator has drained a PoP. */
  of(pop: PopId): DrainNotice | undefined {
    const notice = this.#effective(pop);
    return notice?.body.state === 'drained' ? notice : undefined;
  }

  /** Whether a PoP is drained or stopping. */
  isAvoided(pop: PopId): boolean {
    return this.#effective(pop) !== undefined;
  }

  /** Whether a new drain of `pop` by `issuer` would take effect. */
  mayDrain(issuer: PopId, pop: PopId): boolean {
    return issuer === pop || this.#isWithinQuota(issuer, (other) => other.body.pop !== pop);
  }

  /**
   * Returns the drains of or by `self` that have lasted their length, but whose end a wrong clock has dated later. Call it
   * at regular intervals. Each is returned again after another length.
   */
  takeOverdue(self: PopId, monotonic: number): Drain[] {
    return [...new Set([this.notices.latest(self), ...this.notices.latestBy(self)])].flatMap((notice) => {
      if (!notice) return [];
      const { since, until } = notice.body;
      if (until === null || until <= since) return [];
      const seenAt = this.#seenAt.get(notice) ?? monotonic;
      const isOverdue = monotonic - seenAt >= until - since && isInFuture(until, this.#cluster.now());
      this.#seenAt.set(notice, isOverdue ? monotonic : seenAt);
      return isOverdue ? notice.body : [];
    });
  }

  #effective(pop: PopId): DrainNotice | undefined {
    const notice = this.notices.latest(pop);
    if (!notice || !this.#lasts(notice.body)) return undefined;
    if (notice.issuer === pop) return notice;
    return this.#isWithinQuota(notice.issuer, (other) => isLater(notice, other)) ? notice : undefined;
  }

  /** Whether an issuer may drain one more PoP, in addition to its drains for which `counts` is true. */
  #isWithinQuota(issuer: PopId, counts: (other: DrainNotice) => boolean): boolean {
    const members = new Set(this.#cluster.members());
    const others = this.notices
      .latestBy(issuer)
      .filter(({ body }) => body.pop !== issuer && members.has(body.pop) && this.#lasts(body));
    return members.has(issuer) && others.filter(counts).length < Math.ceil(members.size / 3);
  }

  #lasts({ state, until }: Drain): boolean {
    return state !== 'serving' && (until === null || this.#cluster.now() < until);
  }
}

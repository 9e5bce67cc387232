import type { PopId } from '../core/ids.ts';
import { SLICE_BYTES } from '../core/slices.ts';

// The children that want one version of a large file read it from each other, so that it crosses each link once.
//
// Tokyo, London and Sydney ask Virginia for a film. Tokyo gets it from Virginia, London from Tokyo, and Sydney from London.
// Virginia keeps this list, and names the *relay* of each. It also sends them the hash of each slice, so they need not trust
// their relays (`node/http/cluster/parents/relayed-slices.ts`).
//
// - A PoP reads only from PoPs that joined the list before it, so nothing can loop.
// - Each link of a chain adds a delay, and each further reader of a PoP shares its uplink. A newcomer gets the place that
//   costs it least. So a long file forms a chain, and many PoPs form a tree.
// - Nobody knows whether a slow child or its relay has the thin link. The child therefore *tries* the source of its relay,
//   and stays there if that is faster. One child tries at a time, so that the trials do not distort each other.

/** What one more link of a chain costs: a slice that is checked, and those of a round trip, bytes. */
const HOP_BYTES = 3 * SLICE_BYTES;
/**
 * Clients would wait longer for the links of a chain than for a response of this length, unless the parent's uplink is thin.
 * So it sends this many itself.
 */
const SHORT = { bytes: 16 * SLICE_BYTES, readers: 4 };
/** How far a relay may be behind its reader, bytes. */
const BEHIND_BYTES = 8 * SLICE_BYTES;
/** Time for which a PoP that has all its slices remains a relay, real ms. By then, the catalogue lists them. */
const FINISHED_MS = 60_000;
/** A rate is measured over this much waiting, real ms, or this many bytes. */
const SAMPLE = { ms: 1_500, bytes: 16 * SLICE_BYTES };
/** A trial takes two samples, and may halve a rate meanwhile. It is worthwhile if four times as long remains. */
const TRIAL_MS = 8 * SAMPLE.ms;
/** The factor by which a trial must be faster. */
const GAIN = 1.25;
/** A trial takes bandwidth from the other readers of its source, so their share must be this many times the present rate. */
const SHARE_GAIN = 2;
/** Samples that must all be slow, which take as long as a trial. On a long path, TCP needs seconds to find or regain its speed. */
const SLOW_SAMPLES = 3;

/** How far a child has come. */
export interface Progress {
  /** Offset in the file. */
  readonly position: number;
  /** The total time for which it has waited for its source, real ms. The pauses of its own readers do not count. */
  readonly waitedMs: number;
}

/** One response of the parent. Only its list changes it. */
export class Member {
  readonly pop: PopId;
  readonly start: number;
  readonly end: number;
  /** Tells the child its new relay, or that the parent is its source. */
  readonly assign: (relay: PopId | undefined) => void;
  position: number;
  /** Undefined for the parent. */
  source: Member | undefined;
  /** Whether it has failed a reader, or has gone. */
  isShunned = false;
  /** Monotonic ms. */
  finishedAt: number | undefined;
  /** Bytes per ms of waiting: the last samples, and the rate before the last futile trial. */
  rates: readonly number[] = [];
  triedAt = Number.POSITIVE_INFINITY;
  #since: Progress | undefined;
  #isWarm = false;

  constructor(pop: PopId, { start, end }: { start: number; end: number }, assign: Member['assign']) {
    this.pop = pop;
    this.start = start;
    this.end = end;
    this.position = start;
    this.assign = assign;
  }

  /** Returns a rate whenever a sample is complete. The first one is left out, because its connection was new. */
  sample(progress: Progress): number | undefined {
    this.#since ??= progress;
    const [bytes, ms] = [progress.position - this.#since.position, progress.waitedMs - this.#since.waitedMs];
    if (ms < SAMPLE.ms && bytes < SAMPLE.bytes) return undefined;
    const isWarm = this.#isWarm;
    [this.#since, this.#isWarm] = [progress, true];
    return isWarm ? Math.max(0, bytes) / Math.max(1, ms) : undefined;
  }

  forgetRate(): void {
    [this.rates, this.#since, this.#isWarm] = [[], undefined, false];
  }
}

/** The responses of a parent with one version of a file. Times are monotonic ms. */
export class RelayList {
  readonly #members = new Set<Member>();
  /** A PoP keeps its place even without a response, because others may still be reading from it. */
  readonly #order = new Map<PopId, number>();
  #trial: { readonly member: Member; readonly relay: Member; readonly rate: number } | undefined;

  /** Adds a response. Its first `source` is not reported through `assign`. `isUrgent` if a client waits for its first bytes. */
  join(member: Member, now: number, isUrgent = false): void {
    for (const old of this.#members)
      if (now - (old.finishedAt ?? now) > FINISHED_MS) this.#members.delete(old);
    this.#order.getOrInsertComputed(member.pop, () => this.#order.size);
    const isShort = isUrgent && member.end - member.position <= SHORT.bytes;
    member.source =
      isShort && this.#readersOf(undefined) < SHORT.readers ? undefined : this.#cheapestFor(member);
    this.#members.add(member);
  }

  /** Ends a response. Its readers notice by themselves if it no longer relays. */
  leave(member: Member, isComplete: boolean, now: number): void {
    if (this.#trial?.member === member) this.#trial = undefined;
    member.source = undefined;
    member.forgetRate();
    if (isComplete) [member.finishedAt, member.position] = [now, member.end];
    else member.isShunned = this.#members.delete(member);
  }

  /** Finds another source for a child that has given up a relay. */
  left(member: Member, relay: PopId): void {
    if (member.source?.pop !== relay) return;
    member.source.isShunned = true;
    member.source = undefined;
    if (this.#trial?.member === member) this.#trial = undefined;
    this.#move(member, this.#cheapestFor(member));
  }

  progress(member: Member, progress: Progress): void {
    member.position = Math.min(member.end, Math.max(member.start, progress.position));
    const rate = member.sample(progress);
    const trial = this.#trial;
    if (rate === undefined || (trial && trial.member !== member)) return;
    member.rates = [...member.rates, rate].slice(-SLOW_SAMPLES);
    this.#trial = undefined;
    if (!trial) this.#beginTrial();
    else if (rate > GAIN * trial.rate) trial.relay.isShunned = true;
    else {
      member.triedAt = trial.rate;
      if (!trial.relay.isShunned) this.#move(member, trial.relay);
    }
  }

  #beginTrial(): void {
    const trials = [...this.#members].flatMap((member) => {
      const { source: relay, rates, end, position, triedAt } = member;
      const rate = Math.max(...rates);
      const isSlow = rates.length === SLOW_SAMPLES && rate < triedAt / 2 && end - position >= rate * TRIAL_MS;
      if (!relay || !isSlow) return [];
      const source = pathOf(relay.source).find((one) => this.#mayRelay(one, member));
      // A relay can pass on what it receives. Nothing is known about the parent, or one that has all slices.
      const isKnown = source !== undefined && source.finishedAt === undefined;
      const share = isKnown
        ? (source.rates.at(-1) ?? 0) / (this.#readersOf(source) + 1)
        : Number.POSITIVE_INFINITY;
      return SHARE_GAIN * rate < share ? [{ member, relay, rate, source, isKnown }] : [];
    });
    // Of two slow PoPs in a row, the second is more likely to be only the victim.
    const trial = trials.findLast(({ isKnown }) => isKnown) ?? trials[0];
    this.#trial = trial;
    if (trial) this.#move(trial.member, trial.source);
  }

  #move(member: Member, source: Member | undefined): void {
    member.source = source;
    for (const other of this.#members) if (pathOf(other).includes(member)) other.forgetRate();
    member.assign(source?.pop);
  }

  #cheapestFor(member: Member): Member | undefined {
    const costOf = (source: Member | undefined): number => {
      const path = pathOf(source);
      const above = path.map((one) => (one.finishedAt === undefined ? this.#readersOf(one.source) : 0));
      const share = Math.max(this.#readersOf(source, member) + 1, ...above);
      return share * (member.end - member.position) + path.length * HOP_BYTES;
    };
    let [best, least]: [Member | undefined, number] = [undefined, costOf(undefined)];
    for (const relay of this.#members) {
      const cost = this.#mayRelay(relay, member) ? costOf(relay) : least;
      if (cost < least) [best, least] = [relay, cost];
    }
    return best;
  }

  #mayRelay(relay: Member, { pop, position }: Member): boolean {
    const isEarlier = (this.#order.get(relay.pop) ?? 0) < (this.#order.get(pop) ?? 0);
    const hasNext =
      relay.start <= position && position < relay.end && position <= relay.position + BEHIND_BYTES;
    return isEarlier && hasNext && !relay.isShunned;
  }

  /** Returns the number of responses that share the uplink of a PoP, or of the parent. */
  #readersOf(source: Member | undefined, except?: Member): number {
    let readers = 0;
    for (const one of this.#members)
      if (one !== except && one.finishedAt === undefined && one.source?.pop === source?.pop) readers += 1;
    return readers;
  }
}

/** Returns a member and the relays through which it reads. */
const pathOf = (member: Member | undefined): Member[] => (member ? [member, ...pathOf(member.source)] : []);

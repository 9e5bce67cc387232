import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { LIMIT_NAMES, type LimitName, type Scoped } from '../../../protocol/cluster/charter/limits.ts';
import { settingsOf } from '../../../protocol/cluster/charter/rule.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/extents.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { Limiter, Limiters } from '../../../protocol/sites/actions.ts';
import { type RuledSite, rulesOf } from '../../../protocol/sites/effective-rules.ts';
import { senderAddress } from '../../platform/address.ts';
import type { Client } from './client.ts';
import { RuleBuckets } from './rule-buckets.ts';

// The limits that rules set on clients, like `limit_req`, `limit_conn` and `limit_rate` in nginx. Unlike quotas, they also
// apply to hits. `rate`, `volume` and `concurrency` refuse a request before it begins, and `speed` delays the parts of
// its body. All responses of a client book their parts in one bucket, so 16 connections share the speed of one.
//
// Admission gives a request its ticket. Whoever serves the request takes it, and `delivery.ts` reports the bytes.

/** Time that one part of a slowed body takes at its speed, ms, and its least size, bytes. */
const PART = { ms: 100, leastBytes: 256 };
/** A part is sent this much before it is paid, so that the small hits of an idle client need no timer, ms. */
const EARLY_MS = 50;
/** Lost time that a running response may make up, ms. Without that, a busy PoP or a slow disk would lower the speed. */
const LATE_MS = 1_000;
/** Wait from which parts get smaller, ms. Thousands of responses may share a speed, and none may fall silent. */
const QUEUE_MS = 1_000;
/**
 * How often a request above `concurrency` tries again, and after which time, real ms. A client that has finished or closed
 * a response can send its next request before the thread of the first one has noticed.
 */
const GRACE = { tries: 5, ms: 50 };

const POSITION = /(?<=^|\/)rule-\d+$/;

/** The reason for a 429. */
export interface Exceeded extends Limiter<'rate' | 'volume' | 'concurrency'> {
  /** Time until the request would be accepted, ms; 0 if that depends on other responses. */
  readonly waitMs: number;
}

/** Issues the tickets of one thread. */
export class RuleLimits {
  readonly buckets: RuleBuckets;
  readonly #addresses = new WeakMap<Client, string>();
  readonly #lastingNames = new WeakMap<RuledSite, ReadonlyMap<string, string>>();

  constructor(clock: Clock) {
    this.buckets = new RuleBuckets(clock);
  }

  ticketFor(site: RuledSite & Pick<Site, 'id'>, limiters: Limiters, client: Client): LimitTicket {
    const lasting = this.#lastingNames.getOrInsertComputed(site, () => lastingNamesOf(site));
    return new LimitTicket(limiters, this.buckets, (kind, { rule, limit }) => {
      const name = `${rule.name} ${kind}`;
      return `${this.#nameOf(client, (limit as Scoped).by)} ${site.id} ${lasting.get(name) ?? name}`;
    });
  }

  #nameOf(client: Client, by: Scoped['by']): string {
    if (by !== 'client') return by === 'network' ? client.prefixHash : '';
    // Count an IPv6 client by its /64, because it can use any address in it.
    const address = this.#addresses.getOrInsertComputed(client, () =>
      senderAddress(client.address).subarray(0, 8).join('.'),
    );
    return address;
  }
}

/**
 * Names the limits of unnamed rules by their values, and numbers only equal ones. Such a rule is called after its position,
 * so an exemption before it would reset its counts. The keys are the rule's name and the kind of limit.
 */
function lastingNamesOf(site: RuledSite): Map<string, string> {
  const names = new Map<string, string>();
  const counts = new Map<string, number>();
  for (const rule of rulesOf(site).filter(({ name }) => POSITION.test(name)))
    for (const kind of LIMIT_NAMES.filter((one) => rule[one])) {
      const value = `${rule.name.replace(POSITION, '')} ${kind} ${JSON.stringify(settingsOf(rule)[kind])}`;
      counts.set(value, (counts.get(value) ?? 0) + 1);
      names.set(`${rule.name} ${kind}`, `${value} ${counts.get(value)}`);
    }
  return names;
}

/** The bucket of one limit, and the cost of a request or a byte in it, ms. */
interface Account<Name extends LimitName> extends Limiter<Name> {
  readonly name: string;
  readonly costMs: number;
}

/** The claim of one request on the limits of its rules. */
export class LimitTicket {
  readonly #buckets: RuleBuckets;
  readonly #rate: Account<'rate'> | undefined;
  readonly #speed: Account<'speed'> | undefined;
  readonly #volume: Account<'volume'> | undefined;
  readonly #concurrency: Account<'concurrency'> | undefined;
  #isCounted = false;
  #firstPartAt: number | undefined;
  #leave: (() => void) | undefined;
  /** Whether the request is within its limits, and its response has not ended. */
  isTaken = false;

  constructor(
    { rate, speed, volume, concurrency }: Limiters,
    buckets: RuleBuckets,
    nameOf: (kind: LimitName, limiter: Limiter) => string,
  ) {
    // Put the cost in the bucket's name, so that a changed limit starts without debt, which could last for days.
    const account = <Name extends LimitName>(
      kind: Name,
      limiter: Limiter<Name>,
      costMs: number,
    ): Account<Name> => ({
      rule: limiter.rule,
      limit: limiter.limit,
      name: `${nameOf(kind, limiter as Limiter)} ${costMs}`,
      costMs,
    });
    this.#buckets = buckets;
    this.#rate = rate && account('rate', rate, rate.limit.periodMs / rate.limit.requests);
    this.#speed = speed && account('speed', speed, 1_000 / speed.limit.bytesPerSecond);
    this.#volume = volume && account('volume', volume, volume.limit.periodMs / volume.limit.bytes);
    this.#concurrency = concurrency && account('concurrency', concurrency, 0);
  }

  get isSlowed(): boolean {
    return this.#speed !== undefined;
  }

  get countsResponses(): boolean {
    return this.#concurrency !== undefined;
  }

  get countsBytes(): boolean {
    return this.isTaken && (this.#speed ?? this.#volume) !== undefined;
  }

  /** Begins the response, unless a limit refuses it. A request counts only once, and a refused one not at all. */
  take(): Exceeded | undefined {
    if (this.isTaken) return undefined;
    const exceeded = this.#aboveVolume() ?? this.#enter(this.#concurrency?.limit.responses) ?? this.#count();
    this.isTaken = true;
    if (exceeded) this.end();
    return exceeded;
  }

  /** Like `take`, but waits briefly for another response to end. */
  async takePatiently(clock: Clock): Promise<Exceeded | undefined> {
    let exceeded = this.take();
    for (let tries = 0; exceeded?.waitMs === 0 && tries < GRACE.tries; tries += 1) {
      await sleep(clock, GRACE.ms);
      exceeded = this.take();
    }
    return exceeded;
  }

  /** Begins and ends a response that is sent in one write. Returns false, and counts nothing, if it is refused or must wait. */
  takeWhole(bytes: number): boolean {
    const isSent = !this.take() && this.sendAtOnce(bytes);
    if (isSent) this.end();
    else this.release();
    return isSent;
  }

  /** Continues a response that another thread has begun, whatever the limits say by now. */
  resume(): void {
    this.#enter(Number.POSITIVE_INFINITY);
    this.isTaken = true;
  }

  /** Ends the response. */
  readonly end = (): void => {
    this.#leave?.();
    this.#leave = undefined;
    this.isTaken = false;
  };

  /** Undoes `take`, because another thread will serve the request. */
  release(): void {
    this.end();
    if (this.#rate && this.#isCounted) this.#buckets.charge(this.#rate.name, -this.#rate.costMs);
    this.#isCounted = false;
  }

  /** Counts a whole body as sent. Returns false, and counts nothing, if it would have to wait. */
  sendAtOnce(bytes: number): boolean {
    const speed = this.#speed;
    if (speed) {
      const maxMs = leadMsOf(speed);
      if (this.#buckets.charge(speed.name, bytes * speed.costMs, maxMs) > maxMs) return false;
    }
    this.sent(bytes);
    return true;
  }

  /** The most bytes that the next part of the body should have. */
  get partBytes(): number {
    const speed = this.#speed;
    if (!speed) return PIECE_BYTES;
    const queueMs = this.#buckets.charge(speed.name, 0) - leadMsOf(speed);
    const bytes = Math.min(PIECE_BYTES, PART.ms / speed.costMs) / Math.max(1, queueMs / QUEUE_MS);
    return Math.max(PART.leastBytes, Math.floor(bytes));
  }

  /** Books time for a part, or returns it if `bytes` is negative. Returns how long the part must wait. Times are monotonic ms. */
  book(bytes: number, now: number): number {
    const speed = this.#speed;
    if (!speed) return 0;
    this.#firstPartAt ??= now;
    const debtMs = this.#buckets.chargeLate(
      speed.name,
      bytes * speed.costMs,
      Math.min(LATE_MS, now - this.#firstPartAt),
    );
    return Math.max(0, debtMs - leadMsOf(speed));
  }

  /** Counts bytes against the volume, or takes them back if `bytes` is negative. */
  sent(bytes: number): void {
    const volume = this.#volume;
    if (volume) this.#buckets.chargePeriod(volume.name, bytes * volume.costMs, volume.limit.periodMs);
  }

  #aboveVolume(): Exceeded | undefined {
    const volume = this.#volume;
    const waitMs = volume && this.#buckets.chargePeriod(volume.name, 0, volume.limit.periodMs);
    return waitMs ? { rule: volume.rule, limit: volume.limit, waitMs } : undefined;
  }

  #enter(max = 0): Exceeded | undefined {
    if (!this.#concurrency) return undefined;
    const { name, rule, limit } = this.#concurrency;
    this.#leave ??= this.#buckets.enter(name, max);
    return this.#leave ? undefined : { rule, limit, waitMs: 0 };
  }

  #count(): Exceeded | undefined {
    if (!this.#rate || this.#isCounted) return undefined;
    const { name, costMs, limit, rule } = this.#rate;
    // Allow for the nanosecond by which a bucket may round each cost up, or the last request of a burst would not fit.
    const maxMs = limit.burst * (costMs + 1e-6);
    const waitMs = this.#buckets.charge(name, costMs, maxMs) - maxMs;
    this.#isCounted = waitMs <= 0;
    return this.#isCounted ? undefined : { rule, limit, waitMs };
  }
}

/** Returns the debt up to which a part is sent without a wait, ms. */
const leadMsOf = ({ limit, costMs }: Account<'speed'>): number => limit.after * costMs + EARLY_MS;

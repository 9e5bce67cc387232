import type { Tariff } from '../../protocol/cluster/charter/hours.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import type { Clock, DemandClock } from '../../protocol/core/ports/clock.ts';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { fileOfHead } from '../../protocol/core/slices.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { Observation } from '../../protocol/demand/window.ts';
import type {
  CopyRequest,
  Forecast,
  Part,
  ReplicaWorth,
  ReportedDemand,
  TrailFile,
} from '../../protocol/placement/replica-utility.ts';
import type { WarmOrder } from '../../protocol/placement/replica-warming.ts';
import { PartBudgets } from '../../protocol/replication/part-budgets.ts';
import type { ActorContext, Behavior, CreateBehavior, Reply } from '../kernel/actor.ts';
import { CopyQueue, type CopyQueueDeps, type CopyResult, type Fetch } from './replication-queue.ts';

export type CopierMessage =
  /** Requests of clients at this PoP. */
  | { readonly type: 'requested'; readonly requests: readonly Observation[] }
  /** The summary of a PoP, this one included. */
  | { readonly type: 'summary'; readonly summary: Summary }
  /** The forecast on which the PoPs agreed, for this PoP. */
  | { readonly type: 'forecast'; readonly forecasts: readonly Forecast[] }
  /** All announcements that concern this PoP now; `start` is in demand time, ms. */
  | {
      readonly type: 'announced';
      readonly announced: readonly (ReportedDemand & { readonly start: number })[];
    }
  /** Indexes have listed new files; they are in `worth.families`. */
  | { readonly type: 'published' }
  /** Another PoP reports a burst. */
  | { readonly type: 'burst'; readonly burst: ReportedDemand }
  /** Another PoP reports a new resource that several of its clients want. */
  | { readonly type: 'rising'; readonly rising: Omit<ReportedDemand, 'requests'> }
  /** A client received content that refers to these resources. */
  | { readonly type: 'parts'; readonly parts: readonly Part[] }
  /** A client repeats an earlier visit, in which these files came next. */
  | { readonly type: 'trail'; readonly files: readonly TrailFile[] }
  /** Makes a copy that the warmer has chosen. When `ended` is called, the same resource can be ordered again. */
  | {
      readonly type: 'warm';
      readonly order: WarmOrder;
      readonly fetch: Fetch;
      ended(result: CopyResult): void;
    }
  /** Share of the link that clients use, 0 … 1. */
  | { readonly type: 'client-load'; readonly share: number }
  /** Takes bandwidth for a release. The reply is 0, or the ms to wait before the next attempt. */
  | { readonly type: 'take'; readonly bytes: number; readonly reply: Reply<number> }
  /** The copies in progress, and how the last copy of `key16` ended. */
  | { readonly type: 'status'; readonly key16: Key16 | undefined; readonly reply: Reply<CopierStatus> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message =
  CopierMessage | { readonly type: 'save' } | { readonly type: 'report' } | { readonly type: 'tariff' };

export interface CopierStatus {
  readonly active: number;
  readonly result: CopyResult | undefined;
}

export interface CopierDeps extends Omit<CopyQueueDeps, 'clock' | 'metrics' | 'pipe' | 'finished'> {
  readonly worth: ReplicaWorth;
  readonly peers: Peers;
  readonly demand: DemandClock;
  /** Saves the worth of replicas. */
  save(): Promise<void>;
  copied(request: CopyRequest, copy: Pick<Replica, 'key' | 'key16' | 'size'>): void;
  /** Returns the current tariff of this PoP's region. */
  tariff(): Tariff;
}

/** Interval between two snapshots of the demand, real ms. A crash loses the requests since the last one. */
const SAVE_MS = 5 * 60_000;
/** Interval at which the metrics of copies are updated, real ms. */
const REPORT_MS = 10_000;
/** Maximum delay until an off-peak window or a new budget takes effect, real ms. */
const TARIFF_MS = 10_000;

/** Decides which resources this PoP copies before its clients request them, and copies them. */
export const createCopier =
  (deps: CopierDeps): CreateBehavior<Message> =>
  (context) =>
    new Copier(deps, context);

class Copier implements Behavior<Message> {
  readonly #deps: CopierDeps;
  readonly #queue: CopyQueue;
  readonly #metrics: Metrics;
  readonly #clock: Clock;
  readonly #partBudgets = new PartBudgets();

  constructor(deps: CopierDeps, { clock, metrics, every, pipe }: ActorContext<Message>) {
    this.#deps = deps;
    this.#metrics = metrics;
    this.#clock = clock;
    // The queue does not survive a restart, so earlier orders would stay open forever.
    deps.worth.cancelOrders();
    this.#queue = new CopyQueue({
      ...deps,
      clock,
      metrics,
      pipe,
      finished: (request, replica) => this.#finished(request, replica),
    });
    every(SAVE_MS, { type: 'save' });
    every(REPORT_MS, { type: 'report' });
    every(TARIFF_MS, { type: 'tariff' });
    this.#applyTariff();
  }

  receive(message: Message): void | Promise<void> {
    const { worth, peers, demand } = this.#deps;
    switch (message.type) {
      case 'requested':
        this.#queue.add(worth.request(message.requests));
        return;
      case 'summary':
        this.#queue.add(worth.fold(message.summary, peers.connected().length + 1));
        return;
      case 'forecast':
        this.#queue.add(worth.expect(message.forecasts, demand.now()));
        return;
      case 'announced':
        this.#queue.add(worth.announce(message.announced, demand.now()));
        return;
      case 'published':
        this.#queue.add(worth.published('added', demand.now()));
        return;
      case 'burst': {
        const requests = worth.burst(message.burst, demand.now());
        this.#metrics.count('rising_verdicts_total', {
          verdict: requests.length > 0 ? 'pull' : 'declined',
        });
        this.#queue.add(requests);
        return;
      }
      case 'rising':
        this.#queue.add(worth.rising(message.rising, demand.now()));
        return;
      case 'parts':
        this.#queue.add(message.parts.flatMap((part) => this.#orderPart(part)));
        return;
      case 'trail':
        this.#queue.add(message.files.flatMap((file) => worth.onTrail(file, demand.now())));
        return;
      case 'warm': {
        const request = worth.warm(message.order, demand.now());
        if (request) this.#queue.run(request, message.fetch, message.ended);
        else message.ended('left-to-client');
        return;
      }
      case 'client-load':
        this.#queue.yieldTo(message.share);
        return;
      case 'take':
        return message.reply.ok(this.#queue.take(message.bytes));
      case 'save':
        return this.#deps.save();
      case 'report':
        this.#report();
        return;
      case 'tariff':
        this.#applyTariff();
        return;
      case 'status': {
        const { active } = this.#queue;
        const result = message.key16 && this.#queue.resultOf(message.key16);
        message.reply.ok({ active, result });
      }
    }
  }

  async stop(): Promise<void> {
    this.release();
    this.#deps.worth.cancelOrders();
    await this.#deps.save();
  }

  release(): void {
    this.#queue.clear();
  }

  #applyTariff(): void {
    const { isOffPeak, budget } = this.#deps.tariff();
    this.#deps.worth.setOffPeak(isOffPeak);
    this.#queue.limitTo(budget);
    this.#metrics.gauge('off_peak', Number(isOffPeak));
  }

  #orderPart(part: Part): CopyRequest[] {
    const { worth, demand, isStored } = this.#deps;
    if (
      isStored(part.key16, part.kind) ||
      worth.isOrdered(part.key16) ||
      this.#queue.isBackingOff(part.key16)
    )
      return [];
    if (this.#partBudgets.take(part, this.#clock.monotonic())) return worth.part(part, demand.now());
    this.#metrics.count('prefetches_limited_total');
    return [];
  }

  #report(): void {
    for (const { kind, copies, bytes, usedBytes, evictedBytes, trust } of this.#deps.worth.copies) {
      this.#metrics.gauge('copies', copies, { kind });
      this.#metrics.gauge('copied_bytes', usedBytes, { kind, state: 'used' });
      this.#metrics.gauge('copied_bytes', evictedBytes, { kind, state: 'evicted' });
      this.#metrics.gauge('copied_bytes', bytes - usedBytes - evictedBytes, { kind, state: 'waiting' });
      this.#metrics.gauge('copy_trust', trust, { kind });
    }
  }

  #finished(request: CopyRequest, replica: Replica | undefined): void {
    const { worth, demand, copied } = this.#deps;
    if (replica) {
      const size = Math.max(replica.size, Math.min(fileOfHead(replica)?.size ?? 0, worth.extentOf(request)));
      worth.copied(request.key16, replica.size, demand.now(), size);
      if (request.part) this.#partBudgets.charge(request.part, size, this.#clock.monotonic());
      copied(request, { ...replica, size });
    } else worth.notCopied(request.key16);
  }
}

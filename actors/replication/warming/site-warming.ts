import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { SlicedFile } from '../../../protocol/core/slices.ts';
import type { OriginPace } from '../../../protocol/placement/origin-pace.ts';
import type { WarmOrder } from '../../../protocol/placement/replica-warming.ts';
import { PULLS_MAX } from '../../../protocol/placement/warming.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, type Steps, wait } from '../../kernel/steps.ts';
import type { ReplicationPace, ReplicationResult } from '../replication-queue.ts';
import {
  holdersOf,
  NO_PROGRESS,
  type OriginReply,
  replicateFromPeers,
  type WarmingDeps,
  type WarmingProgress,
  withChosen,
  withDone,
} from './warming.ts';

/** Maximum attempts per resource while the origin fails, or responds with 5xx, 408 or 429. */
const ATTEMPTS_MAX = 3;
/** Time after which a queued job is dropped, real ms. The next request for its resource is then a normal miss. */
const MAX_WAIT_MS = 3_600_000;

/** A purged resource, with the variants that were stored. */
export interface Loss extends Pick<Replica, 'key' | 'key16' | 'site' | 'clientHeaders'> {
  readonly variants: readonly string[];
  readonly file: SlicedFile | undefined;
}

interface Job extends Loss {
  readonly order: WarmOrder;
  /** Monotonic ms. */
  readonly until: number;
  attempts: number;
  /** Whether the resource may come from a peer instead of the origin. False after the first such attempt. */
  mayPull: boolean;
}

/** The pause for the origin of a site is over. */
export interface SiteWarmingMessage {
  readonly type: 'resume';
  readonly site: SiteId;
}

type Context = Pick<ActorContext<SiteWarmingMessage>, 'clock' | 'pipe' | 'schedule'>;

export interface SiteProgress extends WarmingProgress {
  readonly site: SiteId;
  /** Time until warming may send requests to the origin again, ms. */
  readonly pausedMs: number;
}

/**
 * Refetches the purged resources of one site: from peers that already have the new version, or else from the origin.
 * `OriginPace` limits the concurrent requests to the origin, and backs off if it is slow or fails.
 */
export class SiteWarming {
  readonly #site: SiteId;
  readonly #deps: WarmingDeps;
  readonly #context: Context;
  /** A stack: jobs are taken from the end. */
  #jobs: Job[] = [];
  #progress = NO_PROGRESS;
  #requests = 0;
  #pulls = 0;
  #cancelPause: (() => void) | undefined;

  constructor(site: SiteId, deps: WarmingDeps, context: Context) {
    this.#context = context;
    this.#site = site;
    this.#deps = deps;
    this.#pace?.beginWarming(deps.utility.fetchTimes.origin(site).firstByteMs);
  }

  get #pace(): OriginPace | undefined {
    const site = this.#deps.warmedSite(this.#site);
    return site && this.#deps.replication.paceOf(site);
  }

  get #pausedMs(): number {
    return Math.max(0, Math.ceil((this.#pace?.warmingResumesAt ?? 0) - this.#context.clock.monotonic()));
  }

  get isDone(): boolean {
    return this.#progress.doneFiles === this.#progress.files;
  }

  get progress(): SiteProgress {
    return { ...this.#progress, site: this.#site, pausedMs: this.#pausedMs };
  }

  /** Queues `chosen`, which is sorted by falling utility, ahead of the less valuable rest of earlier purges. */
  add(chosen: readonly (readonly [WarmOrder, Loss])[]): void {
    const until = this.#context.clock.monotonic() + MAX_WAIT_MS;
    const { queued } = this.#deps.utility.warming;
    for (const [order, loss] of chosen.toReversed()) {
      const mayPull = loss.variants.length === 1 && !loss.file;
      this.#jobs.push({ ...loss, order, until, attempts: 0, mayPull });
      queued.add(order.key16);
    }
    this.#progress = withChosen(
      this.#progress,
      chosen.map(([order]) => order),
    );
    this.#advance();
  }

  resume(): void {
    this.#advance();
  }

  /** Drops the waiting jobs. Those in progress continue. */
  close(): void {
    for (const { key16 } of this.#jobs) this.#deps.utility.warming.queued.delete(key16);
    this.#jobs = [];
  }

  #advance(): void {
    const { peers, warmedSite } = this.#deps;
    this.#cancelPause?.();
    const site = warmedSite(this.#site);
    const now = this.#context.clock.monotonic();
    for (let job = this.#jobs.at(-1); job; job = this.#jobs.at(-1)) {
      const isDropped = !site || now > job.until;
      // With `verify`, one peer's replica is not enough: the origin or a second PoP must confirm it.
      const isPulled =
        job.mayPull && (site?.verify ?? 'none') === 'none' && holdersOf(this.#deps, job.key16).length > 0;
      if (!isDropped && !this.#mayStart(isPulled, peers.connected().length + 1)) return;
      this.#jobs.pop();
      this.#deps.utility.warming.queued.delete(job.key16);
      if (isDropped) this.#finish(job);
      else void begin(this.#context, isPulled ? this.#pull(job) : this.#request(job, site));
    }
  }

  /** Whether a job may start now. If not, `#advance` runs again when the backoff or a running job ends. */
  #mayStart(isPulled: boolean, pops: number): boolean {
    if (isPulled) return this.#pulls < PULLS_MAX;
    const pausedMs = this.#pausedMs;
    if (pausedMs > 0)
      this.#cancelPause = this.#context.schedule(pausedMs, { type: 'resume', site: this.#site });
    return pausedMs <= 0 && this.#requests < (this.#pace?.warmingConcurrency(pops) ?? 1);
  }

  *#pull(job: Job): Steps {
    this.#pulls += 1;
    const [variant] = yield* this.#missing(job);
    const result =
      variant === undefined ? undefined : yield* wait(replicateFromPeers(this.#deps, job.order, variant));
    this.#pulls -= 1;
    // A peer may still advertise a purged replica that it has only on disk, so the retry is a normal fetch.
    job.mayPull = false;
    this.#ended(job, result === 'failed' ? 'next' : undefined);
  }

  *#request(job: Job, site: Site): Steps {
    let isInDistress = false;
    let isRevalidated = false;
    const responded = (reply?: OriginReply) => {
      isRevalidated ||= reply?.status === 304;
      isInDistress ||= !reply || isDistress(reply.status);
      const now = this.#context.clock.monotonic();
      if (reply && !isDistress(reply.status)) this.#pace?.warmed(reply.firstByteMs, now);
      else this.#pace?.warmingFailed(now);
    };
    const fetch = async (
      variants: readonly string[],
      pace: ReplicationPace,
    ): Promise<Replica | ReplicationResult> => {
      let replica: Replica | undefined;
      for (const variant of variants) {
        const options = {
          purpose: 'warming',
          source: 'plan',
          pace,
          bytes: job.order.size,
          variant,
          clientHeaders: job.clientHeaders,
          responded,
        } as const;
        replica = await this.#deps.replication.copy(site, job, options).catch((error: unknown) => {
          if (!/^(CONTENT|STORE)_/.test(codeOf(error))) responded(undefined);
          throw error;
        });
        if (!replica) return isInDistress ? 'failed' : 'not-storable';
      }
      // Count a revalidated replica as warmed too. It keeps its old `source`, and would look like a client's fetch.
      return replica && (isRevalidated || replica.source === 'plan') ? replica : 'left-to-client';
    };
    this.#requests += 1;
    job.attempts += 1;
    const variants = yield* this.#missing(job);
    if (variants.length > 0)
      yield* wait(this.#deps.replicateWith(job.order, (pace) => fetch(variants, pace)));
    this.#requests -= 1;
    // Retry at the end of the queue, and only a few times, so that a URL that always fails does not hold up the others.
    this.#ended(job, isInDistress && job.attempts < ATTEMPTS_MAX ? 'last' : undefined);
  }

  /** Returns the variants that are still purged. Client requests may have refetched the others. */
  *#missing({ key16, variants }: Job): Steps<string[]> {
    const { replicas } = this.#deps;
    const valid = (yield* wait(Promise.resolve(replicas.load(key16)))).filter(
      (replica) => replicas.validity(replica) === 'valid',
    );
    return variants.filter((variant) => !valid.some((replica) => replica.variant === variant));
  }

  #ended(job: Job, again: 'next' | 'last' | undefined): void {
    if (again === 'next') this.#jobs.push(job);
    else if (again === 'last') this.#jobs.unshift(job);
    else this.#finish(job);
    if (again) this.#deps.utility.warming.queued.add(job.key16);
    this.#advance();
  }

  #finish({ order }: Job): void {
    this.#progress = withDone(this.#progress, order);
  }
}

import { randomBytes } from 'node:crypto';
import { sum } from '../../../protocol/core/math/sum.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { SharedEntries } from '../../../protocol/core/ports/entries.ts';
import { declareLimit } from '../../../protocol/core/ports/metrics.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Invalidations } from '../../../protocol/purge/invalidation/scopes.ts';
import type { ListenerSpec } from '../../config/listeners.ts';
import { formsMemory, SharedForms } from '../delivery/shared-forms.ts';
import type { EdgeCore } from '../edge.ts';
import type { ListenerGroup, ListenerPlan, ThreadState } from '../listeners/listeners.ts';
import { type Binding, canSharePorts, withAddresses } from './addresses.ts';
import { ChangeCounters } from './change-counters.ts';
import { connectionTable, countsOf, totalsOf } from './connection-counts.ts';
import { PassedUrls, passedMemory } from './passed-urls.ts';
import { Publisher } from './publisher.ts';
import { clockOffsetMs, quotaTables, sharedQuotas } from './shared-quotas.ts';
import { ThreadSupervisor } from './supervisor.ts';
import type { WorkerSettings } from './worker.ts';

// HTTP threads let a PoP use several cores for one cache. The system distributes connections among them (SO_REUSEPORT).
// They do TLS, HTTP, hits and uncacheable requests, and relay all other requests to the main thread (`thread-path.ts`).
//
// The first request for /logo.png is relayed, and the main thread fills the cache. Each thread then finds the
// response in the table of the store, reads it from disk, and keeps a copy (`stored-hits.ts`). If the disk lags behind, the
// main thread sends copies after repeated hits (`copy-sender.ts`). Further hits do not wait for the main thread.
//
// - Only the main thread changes the cache, so requests collapse across all threads.
// - A purge needs no message. It increments a counter in shared memory, which threads compare before each hit
//   (`change-counters.ts`). So it also holds for a thread that is stuck.
// - Threads find hits with the same code as the main thread, and count against the same quotas.

const TICKET_KEYS_BYTES = 48;
const SHARED_FORMS_BYTES_MAX = 64 * 1024 * 1024;
/** Longest wait of `status`, the metrics and a shutdown for a thread that may be stuck, real ms. */
const REPLY_MS = 1_000;

export interface HttpThreadsOptions extends Pick<WorkerSettings, 'keepsHeads' | 'copyBytes' | 'formBytes'> {
  readonly threads: number;
  /** Without these, the main thread reads all responses from the disk. */
  readonly store?: WorkerSettings['store'];
  readonly entries?: SharedEntries;
}

/** Starts the HTTP threads, and gives them their listeners. */
export class HttpThreads implements ListenerGroup {
  readonly #clock: Clock;
  readonly #supervisors: readonly ThreadSupervisor[];
  #plan: ListenerPlan = { listeners: [], tls: undefined };
  #bindings: readonly Binding[] = [];

  private constructor(
    { threads, store, entries, ...rest }: HttpThreadsOptions,
    edge: EdgeCore,
    invalidations: Invalidations,
  ) {
    const { options, via, pop, deps } = edge.context;
    const changes = new ChangeCounters();
    const quotas = quotaTables(threads);
    const settings: WorkerSettings = {
      ...rest,
      options,
      via,
      pop,
      demand: { offsetMs: deps.demand.at(0), speed: deps.demand.speed },
      hasLeaseIssuer: deps.leaseIssuer !== undefined,
      totalBytes: deps.memory.limit.max,
      forms: formsMemory(Math.min(SHARED_FORMS_BYTES_MAX, threads * rest.formBytes)),
      changes: changes.memory,
      passed: passedMemory(),
      connections: connectionTable(threads),
      quotas,
      uplink: { memory: edge.context.uplink.memory, offsetMs: clockOffsetMs(deps.clock.monotonic()) },
      clientKey: edge.clients.key,
      store,
      origin: deps.origin.share(countsOf(quotas.fetches, threads)),
    };
    edge.encodings.shared = new SharedForms(settings.forms);
    edge.fills.shared = countsOf(quotas.fills, threads);
    edge.quotas.share(sharedQuotas(quotas, threads, deps.clock.monotonic()));
    const passed = new PassedUrls(settings.passed, changes);
    const publisher = new Publisher({
      context: edge.context,
      passed,
      changes,
      invalidations,
      entries,
    });
    edge.context.threads = publisher;
    invalidations.watch(
      (target) => changes.increment(target),
      (key) => publisher.expired(key),
    );
    declareLimit(deps.metrics, 'http.connections', {
      max: options.maxConnections,
      used: () => sum(totalsOf(settings.connections)),
    });
    this.#clock = deps.clock;
    this.#supervisors = Array.from(
      { length: threads },
      (_, number) => new ThreadSupervisor(number, settings, { edge, changes, publisher }),
    );
  }

  /** Starts threads without listeners. Returns `undefined` if the system cannot share ports. Throws `WORKER_FAILED`. */
  static async start(
    options: HttpThreadsOptions,
    edge: EdgeCore,
    invalidations: Invalidations,
  ): Promise<HttpThreads | undefined> {
    if (!(await canSharePorts())) return undefined;
    const threads = new HttpThreads(options, edge, invalidations);
    try {
      await threads.#each((supervisor) => supervisor.started());
      return threads;
    } catch (error) {
      await threads.close();
      throw error;
    }
  }

  get plan(): ListenerPlan {
    return this.#plan;
  }

  get busy(): number {
    return sum(this.#supervisors.map(({ state }) => state.busy)) / this.#supervisors.length;
  }

  apply(plan: ListenerPlan): Promise<ListenerSpec[]> {
    return withAddresses(plan.listeners, this.#bindings, (bindings) => this.#listen(plan, bindings));
  }

  async #listen({ listeners, tls }: ListenerPlan, bindings: readonly Binding[]): Promise<ListenerSpec[]> {
    // With common keys, a client can resume its TLS session in any thread.
    const plan = { listeners, tls: tls && { ...tls, ticketKeys: randomBytes(TICKET_KEYS_BYTES) } };
    try {
      await this.#distribute(plan, bindings);
    } catch (error) {
      await this.#distribute(this.#plan, this.#bindings);
      throw error;
    }
    this.#plan = plan;
    this.#bindings = bindings;
    return bindings.map(({ bound }) => bound);
  }

  retire(): void {
    for (const supervisor of this.#supervisors) void supervisor.call((worker) => worker.retire());
  }

  async unfinished(): Promise<number> {
    const counts = await this.#each((supervisor) => supervisor.call((worker) => worker.unfinished()));
    return sum(counts.map((count) => count ?? 0));
  }

  async threads(): Promise<ThreadState[]> {
    const collected = this.#each((supervisor) => supervisor.collect());
    await atMost(this.#clock, REPLY_MS, collected);
    return this.#supervisors.map(({ state }) => state);
  }

  async close(graceMs = 0, onCut?: (connections: number) => void): Promise<void> {
    const closed = this.#each((supervisor) => supervisor.close());
    await atMost(this.#clock, graceMs, closed);
    const cut = await atMost(this.#clock, REPLY_MS, this.unfinished());
    if (cut) onCut?.(cut);
    await this.threads();
    await this.#each((supervisor) => supervisor.terminate());
  }

  #each<T>(run: (supervisor: ThreadSupervisor, number: number) => Promise<T>): Promise<T[]> {
    return Promise.all(this.#supervisors.map(run));
  }

  /** Gives every thread the TCP addresses. Unix sockets cannot be shared, so the first thread gets them. */
  async #distribute({ tls }: ListenerPlan, bindings: readonly Binding[]): Promise<void> {
    const all = bindings.map(({ bound }) => bound);
    const tcp = all.filter((spec) => 'port' in spec);
    await this.#each((supervisor, number) =>
      supervisor.apply({ listeners: number === 0 ? all : tcp, tls, reusePort: true }),
    );
  }
}

import { coded, codeOf } from '../../../protocol/core/errors.ts';
import type { Remote, Thread } from '../../../protocol/core/ports/threads.ts';
import { publishReport } from '../../platform/thread-report.ts';
import { startThread } from '../../platform/threads.ts';
import type { ListenerPlan, ThreadState } from '../listeners/listeners.ts';
import { totalsOf } from './connection-counts.ts';
import type { CopySenderDeps } from './copy-sender.ts';
import { linkEnds } from './link.ts';
import { serveRemoteClients } from './remote-clients.ts';
import { RequestLogReplay } from './request-log.ts';
import type { HttpWorker, WorkerData, WorkerReport, WorkerSettings } from './worker.ts';

const HEAP_MB = 1_024;
/** Interval of a thread's reports while it has requests, and while it has none, real ms. A request ends the longer wait. */
const REPORT_MS = 100;
const QUIET_MS = 2_000;
/** A thread that misses this many reports in a row is replaced, because it still gets its share of new connections. */
const MISSED_REPORTS_MAX = 300;
/** Delay before a thread that died is replaced, real ms. */
const RESTART_MS = 500;
/** Time over which the load is averaged, real ms. */
const LOAD_MS = 2_000;

/** Keeps one HTTP thread running, and counts its activity. Runs in the main thread. */
export class ThreadSupervisor {
  readonly #number: number;
  readonly #settings: WorkerSettings;
  readonly #deps: CopySenderDeps;
  readonly #totals = { hits: 0, relayed: 0, restarts: 0, busy: 0 };
  readonly #replay: RequestLogReplay;
  #thread: Thread<HttpWorker>;
  #plan: ListenerPlan = { listeners: [], tls: undefined };
  /** The last call of the thread's `apply`, because they must not overlap. Never rejects. */
  #applying: Promise<unknown> = Promise.resolve();
  #isRunning = true;
  #isClosing = false;
  #missedReports = 0;
  #isResting = false;
  #cancelTimer: (() => void) | undefined;

  constructor(number: number, settings: WorkerSettings, deps: CopySenderDeps) {
    this.#number = number;
    this.#settings = settings;
    this.#deps = deps;
    this.#replay = new RequestLogReplay(deps.edge);
    this.#thread = this.#start();
  }

  get state(): ThreadState {
    const connections = totalsOf(this.#settings.connections)[this.#number] ?? 0;
    return { running: this.#isRunning, connections, ...this.#totals };
  }

  /** Waits until the thread has loaded its code. Throws `WORKER_FAILED`. */
  started(): Promise<void> {
    return this.#thread.remote.apply(this.#plan);
  }

  /** Sets the listeners of the thread and of its replacements. */
  apply(plan: ListenerPlan): Promise<void> {
    this.#plan = plan;
    const applied = this.#applying.then(() => this.call((worker) => worker.apply(plan)));
    this.#applying = applied.catch(() => undefined);
    return applied;
  }

  /** Calls the thread. Returns `undefined` if it is dead. */
  call<T>(method: (worker: Remote<HttpWorker>) => Promise<T>): Promise<T | undefined> {
    return method(this.#thread.remote).catch((error) =>
      codeOf(error) === 'WORKER_FAILED' ? undefined : Promise.reject(error),
    );
  }

  /** Counts the activity of the thread up to now. */
  async collect(): Promise<void> {
    const { clock } = this.#deps.edge.context.deps;
    const tails = this.#deps.edge.seen.orders(clock.monotonic());
    const report = await this.call((worker) => worker.report(tails));
    this.#missedReports = 0;
    if (!report) return;
    this.#count(report);
    if (report.isQuiet && !this.#isClosing) this.#rest();
  }

  /** Stops listening, and waits until the last connection has closed. The thread is no longer replaced. */
  async close(): Promise<void> {
    this.#isClosing = true;
    if (!this.#isRunning) this.#cancelTimer?.();
    await this.#applying;
    await this.call((worker) => worker.close());
  }

  terminate(): Promise<void> {
    return this.#thread.terminate();
  }

  #start(): Thread<HttpWorker> {
    const [own, link] = linkEnds();
    const data: WorkerData = { ...this.#settings, number: this.#number, link };
    const thread = startThread<HttpWorker>(import.meta.url, './worker', {
      heapMb: HEAP_MB,
      data,
      transfer: [link.port],
    });
    serveRemoteClients(own, this.#deps);
    thread.died.catch((error) => this.#died(error));
    this.#scheduleReport();
    return thread;
  }

  #died(error: unknown): void {
    const { clock, log, metrics } = this.#deps.edge.context.deps;
    this.#isRunning = false;
    this.#cancelTimer?.();
    const { connections, quotas } = this.#settings;
    for (const { rows } of [connections, quotas.requests, quotas.fetches, quotas.ofRules])
      rows[this.#number]?.fill(0);
    if (this.#isClosing) return;
    metrics.count('errors_total', { code: 'WORKER_FAILED' });
    log.error('HTTP thread died; replacing it', { thread: this.#number, reason: coded(error).message });
    this.#cancelTimer = clock.after(
      RESTART_MS,
      () => void this.#restart().catch((failure) => this.#died(failure)),
    );
  }

  async #restart(): Promise<void> {
    const thread = this.#start();
    this.#thread = thread;
    this.#totals.restarts += 1;
    try {
      await this.apply(this.#plan);
      // Call the thread to prove that it runs, because `apply` also returns if it has died.
      await thread.remote.unfinished();
      this.#isRunning = true;
    } catch (error) {
      this.#fail(coded(error).message);
    }
  }

  #fail(reason: string): void {
    this.#deps.edge.context.deps.log.error('HTTP thread does not work', { thread: this.#number, reason });
    void this.#thread.terminate();
  }

  /** Counts intervals instead of time, so that a pause of the whole process does not look like a stuck thread. */
  #scheduleReport(delayMs = REPORT_MS): void {
    this.#cancelTimer?.();
    this.#cancelTimer = this.#deps.edge.context.deps.clock.after(delayMs, () => {
      this.#scheduleReport();
      this.#missedReports += 1;
      if (this.#missedReports === 1) void this.collect();
      else if (this.#missedReports === MISSED_REPORTS_MAX) this.#fail('it does not respond');
    });
  }

  /** Leaves a thread without requests alone until it gets one. Each report wakes two threads. */
  #rest(): void {
    this.#scheduleReport(QUIET_MS);
    if (this.#isResting) return;
    this.#isResting = true;
    this.#thread.remote
      .requested()
      .then(
        () => this.#scheduleReport(),
        () => undefined,
      )
      .finally(() => {
        this.#isResting = false;
      });
  }

  #count(report: WorkerReport): void {
    const { edge } = this.#deps;
    const totals = this.#totals;
    // Drop this thread's count of connections, because the shared table has the current total of all threads.
    const uses = new Map([...report.uses].filter(([limit]) => limit !== 'http.connections'));
    publishReport({ ...report, uses }, edge.context.deps.metrics, edge.context.deps.log);
    totals.relayed += report.relayed;
    totals.busy = (totals.busy * LOAD_MS + report.busyMs) / (LOAD_MS + report.elapsedMs);
    for (const row of report.served) {
      totals.hits += row.count;
      this.#replay.count(row);
    }
    edge.seen.addBatch(report.tapped, edge.context.deps.clock.monotonic());
    for (const row of report.slices) this.#replay.countSlice(row);
    for (const key16 of report.returned) this.#deps.publisher.takeBack(key16);
  }
}

import { performance } from 'node:perf_hooks';
import { parentPort, workerData } from 'node:worker_threads';
import type { TailOrder } from '../../../protocol/admin/monitoring/tails.ts';
import type { Key16, PopId, RegionId } from '../../../protocol/core/ids.ts';
import { declareLimit } from '../../../protocol/core/ports/metrics.ts';
import { COUNTED_PER_SECOND, Sampler } from '../../../protocol/demand/sampler.ts';
import { Uplink } from '../../../protocol/routing/uplink.ts';
import { systemClock as clock, demandClock } from '../../platform/clock.ts';
import { clientCountries } from '../../platform/geoip.ts';
import { realMachine } from '../../platform/machine.ts';
import { preparePageCache } from '../../platform/page-cache.ts';
import { raisePriority } from '../../platform/priority.ts';
import { ThreadRecords, type ThreadReport } from '../../platform/thread-report.ts';
import { exposeThread } from '../../platform/threads.ts';
import { type StorePlace, StoreView } from '../../storage/store-view.ts';
import { Admission } from '../admission/admission.ts';
import { Clients } from '../admission/client.ts';
import { Resolver } from '../admission/resolver.ts';
import type { HitContext } from '../cache/context.ts';
import { StoredResponse } from '../cache/stored-response.ts';
import { Offers, Picker } from '../checks/picker.ts';
import { Delivery } from '../delivery/delivery.ts';
import { Encodings } from '../delivery/encodings.ts';
import { type FormsMemory, SharedForms } from '../delivery/shared-forms.ts';
import { Exchanges } from '../exchanges.ts';
import { type ListenerPlan, Listeners } from '../listeners/listeners.ts';
import { type FindEncoded, MemoryHits } from '../memory-hits.ts';
import { HEADER_BYTES_MAX } from '../messages/messages.ts';
import { Stopwatch } from '../messages/stopwatch.ts';
import type { OriginOptions } from '../origins/options.ts';
import { receive } from '../request-path.ts';
import { BatchingSink, type TapBatch } from '../tap/sinks.ts';
import { RequestTap } from '../tap/tap.ts';
import { ChangeCounters } from './change-counters.ts';
import { type ConnectionTable, countsOf } from './connection-counts.ts';
import type { LinkEnd } from './link.ts';
import { PassedUrls } from './passed-urls.ts';
import { ThreadPasses } from './passes.ts';
import { Relay } from './relay.ts';
import { RelayQueue } from './relay-queue.ts';
import { RequestLog, type RequestLogRow, type SliceLogRow } from './request-log.ts';
import { clockOffsetMs, type QuotaTables, sharedQuotas } from './shared-quotas.ts';
import { StoredHits } from './stored-hits.ts';
import { CopyLookup, type Kept, ThreadCache } from './thread-cache.ts';
import { handleInThread, type ThreadParts } from './thread-path.ts';

/** Least interval at which files are closed that nobody reads, real ms. One that was evicted takes space until then. */
const CLOSE_MS = 1_000;
/** The main thread locates clients when it counts their hits. */
const NO_REGION = '' as RegionId;

/** The settings that all threads have in common. */
export interface WorkerSettings extends Pick<HitContext, 'options' | 'via' | 'pop'> {
  readonly demand: { readonly offsetMs: number; readonly speed: number };
  /** Whether trusted addresses are caches. Only the main thread can lease responses to them. */
  readonly hasLeaseIssuer: boolean;
  /** See `RequestLog`. */
  readonly keepsHeads: boolean;
  /** `memory.total`. */
  readonly totalBytes: number;
  /** Memory for `ThreadCache`. Blobs get half as much. */
  readonly copyBytes: number;
  /** Memory for the compressed bodies of one thread, and that through which they share them. */
  readonly formBytes: number;
  readonly forms: FormsMemory;
  readonly changes: SharedArrayBuffer;
  readonly passed: Uint32Array;
  readonly connections: ConnectionTable;
  readonly quotas: QuotaTables;
  /** The state of `Uplink`, and the `clockOffsetMs` of the main thread. */
  readonly uplink: { readonly memory: SharedArrayBuffer; readonly offsetMs: number };
  /** See `Clients.key`. */
  readonly clientKey: Uint8Array;
  /** Absent if threads cannot read the store. */
  readonly store: (StorePlace & { readonly self: PopId }) | undefined;
  /** Absent if threads must not ask origins. */
  readonly origin: OriginOptions | undefined;
}

export interface WorkerData extends WorkerSettings {
  /** Number of the thread, from 0. */
  readonly number: number;
  readonly link: LinkEnd;
}

/** The activity of a thread since its last report. */
export interface WorkerReport extends ThreadReport {
  readonly served: readonly RequestLogRow[];
  readonly slices: readonly SliceLogRow[];
  readonly tapped: TapBatch;
  /** See `ThreadPasses.returned`. */
  readonly returned: readonly Key16[];
  readonly relayed: number;
  /** Whether no request has begun, and none is in progress. */
  readonly isQuiet: boolean;
  /** Time in which the event loop was busy, and all time, ms. */
  readonly busyMs: number;
  readonly elapsedMs: number;
}

/** An HTTP thread. This class builds its parts and reports their work. `thread-path.ts` tells how they serve a request. */
export class HttpWorker {
  readonly #records = new ThreadRecords();
  readonly #tapped = new BatchingSink();
  readonly #parts: ThreadParts;
  readonly #listeners: Listeners;
  readonly #view: StoreView | undefined;
  #loop = performance.eventLoopUtilization();
  #closeAt = 0;
  #isQuiet = true;
  #onRequest: (() => void) | undefined;

  constructor(data: WorkerData) {
    const { metrics, log } = this.#records;
    const { options, via, pop, number, quotas, store } = data;
    const changes = new ChangeCounters(data.changes);
    const copies = new ThreadCache(data.copyBytes, changes);
    const view = store && new StoreView(store, data.copyBytes / 2, data.connections.rows.length);
    this.#view = view;
    const context = hitContext(data, copies, view);
    const clients = new Clients(
      () => NO_REGION,
      options.trusted,
      data.clientKey,
      clientCountries(options.geoDatabase, clock),
    );
    const sampler = new Sampler(COUNTED_PER_SECOND / data.connections.rows.length, Math.random);
    const tap = new RequestTap(this.#tapped, clock, Math.random, 1 / data.connections.rows.length);
    const requests = new RequestLog(data.keepsHeads, clock, sampler, tap);
    const resolver = new Resolver(context.deps);
    // Track no limits here, because the main thread measures the use of those that all threads share.
    const counts = { ...metrics, track: () => undefined };
    const limits = { head: declareLimit(counts, 'request.head', { max: HEADER_BYTES_MAX }) };
    const { totalBytes } = data;
    // Measure memory in each thread, because a flood can keep the main thread from running.
    const { memory, files, loop } = realMachine(totalBytes, { clock, metrics: counts });
    // Large responses go back to the main thread, so no work here is spread over turns.
    const yieldTurn = () => Promise.resolve();
    const deps = { clock, metrics: counts, demand: context.deps.demand, memory, files, loop, yieldTurn };
    const encodings = new Encodings({
      ...deps,
      keptBytes: data.formBytes,
    });
    encodings.shared = new SharedForms(data.forms);
    const delivery = new Delivery({
      via,
      pop,
      clock,
      metrics,
      uplink: context.uplink,
      encodings,
      clientTimeoutMs: options.clientTimeoutMs,
    });
    const relay = new Relay(data.link, metrics, delivery, copies);
    const encoded: FindEncoded = (replica, coding) =>
      copies.encoded(replica, coding) ?? encodings.get(replica, coding);
    const picker = new Picker(new Offers(), options.makesBackgroundRequests);
    const exchanges = new Exchanges({ options, limits, deps }, clients);
    exchanges.quotas.share(sharedQuotas(quotas, number, clock.monotonic()));
    const parts: ThreadParts = {
      context,
      resolver,
      // `whyNotReady` is a placeholder, because health probes are relayed to the main thread.
      admission: new Admission(options, {
        clock,
        clients,
        resolver,
        limits: exchanges.quotas.ofRules,
        whyNotReady: () => undefined,
      }),
      memory: new MemoryHits(context, new CopyLookup(context), encoded, requests.add, picker),
      picker,
      exchanges,
      fills: countsOf(quotas.fills, number),
      passed: new PassedUrls(data.passed, changes),
      hits:
        store &&
        view &&
        new StoredHits({ self: store.self, context, view, changes, copies, relay, log: requests }),
      passes:
        data.origin &&
        new ThreadPasses(data, data.origin, countsOf(quotas.fetches, number), {
          clock,
          log,
          files,
          metrics: counts,
        }),
      delivery,
      relay,
      queue: new RelayQueue(deps, relay, exchanges.quotas.fetches, data.connections.rows.length),
      metrics,
      log: requests,
    };
    this.#parts = parts;
    this.#listeners = new Listeners(data.options, {
      clock,
      metrics,
      memory,
      files,
      memoryBytes: totalBytes / data.connections.rows.length,
      shared: countsOf(data.connections, data.number),
      isFront: (address) => clients.isFront(address),
      // With a full log, clients wait for the main thread, so that no hit goes uncounted.
      receive: (head, socket) => {
        this.#wake();
        return requests.isFull ? undefined : receive(parts, head, socket);
      },
      handle: (message, response) => {
        this.#wake();
        return handleInThread(parts, { message, response, stopwatch: new Stopwatch(deps, message.arrival) });
      },
      refused(code) {
        if (code === 'HTTP_TOO_LARGE') metrics.count('limit_rejected_total', { limit: 'request.head' });
        metrics.count('edge_refused_total', { code });
      },
    });
  }

  async apply(plan: ListenerPlan): Promise<void> {
    await preparePageCache();
    await this.#listeners.apply(plan);
  }

  retire(): void {
    this.#listeners.retire();
  }

  unfinished(): number {
    return this.#listeners.unfinished();
  }

  /** Stops listening, and waits for all responses. The main thread enforces the grace period. */
  close(): Promise<void> {
    return this.#listeners.close(Number.POSITIVE_INFINITY);
  }

  /** Resolves once a request has begun since the last report. */
  async requested(): Promise<void> {
    if (this.#isQuiet)
      await new Promise<void>((resolve) => {
        this.#onRequest = resolve;
      });
  }

  #wake(): void {
    this.#isQuiet = false;
    this.#onRequest?.();
    this.#onRequest = undefined;
  }

  report(tails: readonly TailOrder[]): WorkerReport {
    const { relay, log, passes } = this.#parts;
    if (clock.monotonic() >= this.#closeAt) {
      this.#closeAt = clock.monotonic() + CLOSE_MS;
      this.#view?.blobs.closeIdle();
    }
    const isQuiet = this.#isQuiet && this.#listeners.unfinished() === 0;
    this.#isQuiet = true;
    const { active, idle } = performance.eventLoopUtilization(this.#loop);
    this.#loop = performance.eventLoopUtilization();
    const relayed = relay.requests;
    relay.requests = 0;
    const returned = [...(passes?.returned ?? [])];
    passes?.returned.clear();
    return {
      ...this.#records.take(),
      served: log.take(),
      slices: log.slices.splice(0),
      tapped: this.#tapped.exchange(tails),
      returned,
      relayed,
      isQuiet,
      busyMs: active,
      elapsedMs: active + idle,
    };
  }
}

/** Presents the thread's cache as the store of an edge, so that hits follow the same rules as in the main thread. */
function hitContext(
  { options, via, pop, demand, uplink, hasLeaseIssuer }: WorkerSettings,
  copies: ThreadCache,
  view: StoreView | undefined,
): HitContext {
  const parsing = { heuristic: options.heuristic, demand: demandClock(clock, demand) };
  return {
    options,
    via,
    pop,
    uplink: new Uplink(uplink.memory, clockOffsetMs(clock.monotonic()) - uplink.offsetMs),
    stored(replica, site = {}) {
      const kept = replica as Kept;
      if (kept.parsed?.site !== site) kept.parsed = new StoredResponse(replica, site, parsing);
      return kept.parsed;
    },
    lost: async ({ key16 }) => copies.delete(key16),
    deps: {
      clock,
      demand: parsing.demand,
      leaseIssuer: hasLeaseIssuer,
      site: (hostName) => copies.siteOf(hostName),
      hostOf: (host) => copies.hostOf(host),
      blobs: { peek: (content) => view?.memory.get(content) },
      index: {
        get: (key16) => copies.get(key16),
        validity: (replica) => copies.validity(replica),
        // Do nothing, because `RequestLogReplay` counts the uses in the main thread.
        touch: () => undefined,
      },
    },
  };
}

if (parentPort) {
  exposeThread(() => new HttpWorker(workerData));
  raisePriority();
}

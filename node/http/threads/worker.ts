import { performance } from 'node:perf_hooks';
import { parentPort, workerData } from 'node:worker_threads';
import * as Comlink from 'comlink';
import nodeEndpoint from 'comlink/dist/esm/node-adapter.mjs';
import type { RegionId } from '../../../protocol/ids.ts';
import { declareLimit } from '../../../protocol/ports/metrics.ts';
import type { Replica } from '../../../protocol/replica.ts';
import { systemClock as clock, demandClock } from '../../platform/clock.ts';
import { collectGarbage } from '../../platform/memory.ts';
import { ThreadRecords, type ThreadReport } from '../../platform/thread-report.ts';
import { Admission } from '../admission/admission.ts';
import { Clients } from '../admission/client.ts';
import { Resolver } from '../admission/resolver.ts';
import type { HitContext } from '../cache/context.ts';
import { EquivalentUrls } from '../cache/equivalent-urls.ts';
import { Lookup } from '../cache/lookup.ts';
import { StoredResponse } from '../cache/stored-response.ts';
import { Delivery, sendPrepared } from '../delivery/delivery.ts';
import { type ListenerPlan, Listeners } from '../listeners/listeners.ts';
import { MemoryHits } from '../memory-hits.ts';
import type { HttpRequest, HttpResponse } from '../messages/messages.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import { type Parts, receive } from '../request-path.ts';
import { ChangeCounters } from './change-counters.ts';
import { type ConnectionTable, countsOf } from './connection-counts.ts';
import { Copies } from './copies.ts';
import { HitLog, type HitRow } from './hit-log.ts';
import type { LinkEnd } from './link.ts';
import { Relay, type RelayOptions } from './relay.ts';

/** Maximum share of time for forced garbage collections while memory is short. */
const COLLECTING_SHARE = 0.02;
/** The main thread locates clients when it counts their hits. */
const NO_REGION = '' as RegionId;

/** The settings that all threads have in common. */
export interface WorkerSettings extends Pick<HitContext, 'options' | 'via' | 'pop'>, RelayOptions {
  readonly demand: { readonly offsetMs: number; readonly speed: number };
  /** Whether trusted addresses are caches. Only the main thread can lease responses to them. */
  readonly hasLender: boolean;
  /** See `HitLog`. */
  readonly keepsHeads: boolean;
  /** Memory for `Copies`. */
  readonly copyBytes: number;
  readonly changes: SharedArrayBuffer;
  readonly connections: ConnectionTable;
}

export interface WorkerData extends WorkerSettings {
  /** Number of the thread, from 0. */
  readonly number: number;
  readonly link: LinkEnd;
}

/** The activity of a thread since its last report. */
export interface WorkerReport extends ThreadReport {
  readonly hits: readonly HitRow[];
  readonly relayed: number;
  /** Time in which the event loop was busy, and all time, ms. */
  readonly busyMs: number;
  readonly elapsedMs: number;
}

/** An HTTP thread. It has its own listeners, answers hits from its copies, and relays all other requests. */
export class HttpWorker {
  readonly #records = new ThreadRecords();
  readonly #memory = {
    spareBytes: 1,
    limit: declareLimit(this.#records.metrics, 'memory.total', { max: 0 }),
  };
  readonly #log: HitLog;
  readonly #parts: Pick<Parts, 'admission' | 'memory'>;
  readonly #relay: Relay;
  readonly #listeners: Listeners;
  #loop = performance.eventLoopUtilization();
  #collectAt = 0;

  constructor(data: WorkerData) {
    const { metrics } = this.#records;
    const copies = new Copies(data.copyBytes, new ChangeCounters(data.changes));
    const context = hitContext(data, copies);
    const clients = new Clients(() => NO_REGION, data.options.trusted);
    this.#log = new HitLog(data.keepsHeads, clock);
    const { options, via, pop } = data;
    const resolver = new Resolver(context.deps);
    this.#parts = {
      // Probes are relayed, like everything else that is not a hit.
      admission: new Admission(
        { ...options, via },
        { clock, clients, resolver, whyNotReady: () => undefined },
      ),
      memory: new MemoryHits(context, new Lookup(context), copies.encoded, this.#log.add),
    };
    const delivery = new Delivery({ via, pop, clock, metrics, clientTimeoutMs: options.clientTimeoutMs });
    this.#relay = new Relay(data.link, data, metrics, delivery, (copy) => copies.add(copy));
    this.#listeners = new Listeners(data.options, {
      clock,
      metrics,
      memory: this.#memory,
      shared: countsOf(data.connections, data.number),
      isFront: (address) => clients.isFront(address),
      // With a full log, clients wait for the main thread, so that no hit goes uncounted.
      receive: (head, socket) => (this.#log.isFull ? undefined : receive(this.#parts, head, socket)),
      handle: (message, response) => this.#handle(message, response),
      refused(code) {
        if (code === 'HTTP_TOO_LARGE') metrics.count('limit_rejected_total', { limit: 'request.head' });
        metrics.count('edge_refused_total', { code });
      },
    });
  }

  async apply(plan: ListenerPlan): Promise<void> {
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

  /** @param spareBytes see `Memory` */
  report(spareBytes: number): WorkerReport {
    this.#memory.spareBytes = spareBytes;
    if (spareBytes <= 0) this.#collect();
    const { active, idle } = performance.eventLoopUtilization(this.#loop);
    this.#loop = performance.eventLoopUtilization();
    const relayed = this.#relay.requests;
    this.#relay.requests = 0;
    return {
      ...this.#records.take(),
      hits: this.#log.take(),
      relayed,
      busyMs: active,
      elapsedMs: active + idle,
    };
  }

  #handle(message: HttpRequest, response: HttpResponse): void {
    // A request without `pipe` comes from the fast path, which has already looked for a hit.
    const received = message.pipe && !this.#log.isFull && receive(this.#parts, message, message.socket);
    if (received instanceof PreparedResponse) sendPrepared(received, response);
    else this.#relay.forward(message, response);
  }

  /** The forced collections of the main thread do not reach this heap. */
  #collect(): void {
    const startedAt = clock.monotonic();
    if (startedAt < this.#collectAt) return;
    collectGarbage();
    this.#collectAt = startedAt + (clock.monotonic() - startedAt) / COLLECTING_SHARE;
  }
}

/** Presents the copies as the store of an edge, so that hits follow the same rules as in the main thread. */
function hitContext({ options, via, pop, demand, hasLender }: WorkerSettings, copies: Copies): HitContext {
  const parsed = new WeakMap<Replica, StoredResponse>();
  return {
    options,
    via,
    pop,
    equivalentUrls: new EquivalentUrls(),
    stored(replica, site = {}) {
      const known = parsed.get(replica);
      if (known?.site === site) return known;
      const stored = new StoredResponse(replica, options.heuristic, site);
      parsed.set(replica, stored);
      return stored;
    },
    lost: async ({ key16 }) => copies.delete(key16),
    deps: {
      clock,
      demand: demandClock(clock, demand),
      lender: hasLender,
      site: (hostName) => copies.siteOf(hostName),
      // Copies contain their bodies, and `replayHits` counts their uses.
      blobs: { peek: () => undefined },
      index: {
        get: (key16) => copies.get(key16),
        validity: (replica) => copies.validity(replica),
        touch: () => undefined,
      },
    },
  };
}

if (parentPort) Comlink.expose(new HttpWorker(workerData), nodeEndpoint(parentPort));

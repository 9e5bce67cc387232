import { getHeapStatistics } from 'node:v8';
import { isMainThread } from 'node:worker_threads';
import { attempt } from '../../protocol/core/attempt.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import { untilTick } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../protocol/core/token-bucket.ts';
import { machineBytes } from '../config/cgroups.ts';
import { reserveOf } from '../config/memory.ts';
import { trimAllocator } from './allocator.ts';
import { collectGarbage } from './garbage.ts';
import { holdReads } from './inflow.ts';
import { freeIdle } from './piece-pool.ts';

/** Interval between measurements: the time in which clients could take all spare memory, within bounds. */
const SAMPLE = { leastMs: 100, mostMs: 1_000, bytesPerMs: 4 * 1024 * 1024 };
/** Fast downloads could cross the limit between two samples, so memory is also measured after this many bytes. */
const SAMPLE_BYTES = 2 * 1024 * 1024;
/**
 * Rate of all large downloads together, per second: a multiple of the spare memory, and at least some bytes. At full
 * speed they would overshoot.
 */
const DOWNLOAD_RATE = { perSpareByte: 2, least: 4 * 1024 * 1024 };
/** Share of the heap limit of V8 that clients must not fill. */
const HEAP_RESERVE_SHARE = 0.2;
/** Share of the reserves that is left when memory counts as exhausted, and as critical. With all of them, it is short. */
const LEFT_SHARE = { exhausted: 2 / 3, critical: 1 / 3 };
/** Intervals at which free memory is returned to the operating system, while that is urgent and otherwise, real ms. */
const TRIM_MS = { urgent: 1_000, usual: 10_000 };
/** Growth since the lowest measurement after the last return that makes the next one urgent. */
const TRIM_GROWTH_BYTES = 16 * 1024 * 1024;
/** Bodies are outside the JavaScript heap, so requests need at least this many times more memory than heap. */
const BYTES_PER_HEAP_BYTE = 16;
/** Maximum share of time for forced garbage collections. */
const COLLECTING_SHARE = { short: 0.02, exhausted: 0.2 };
/** Growth since the last forced collection that justifies another one, as a share of the limit. */
const GROWTH_SHARE = 0.02;
/** Interval of forced collections while memory is short but does not grow, real ms. */
const RETRY_MS = 10_000;
/** Time in which a closed connection ends its requests, and these close their connections to origins, real ms. */
const CLOSING_MS = 20;
/** Pause after each `SAMPLE_BYTES` of a thread that has nothing to cut while memory is critical, real ms. */
const WAITING_MS = (1_000 * SAMPLE_BYTES) / DOWNLOAD_RATE.least;

/** By how much memory is beyond each level. Zero or less if it has not reached that one. */
export interface Lack {
  readonly exhaustedBytes: number;
  readonly criticalBytes: number;
}

/** The memory of the process, as far as load shedding needs to know it. */
export interface Memory {
  /** Memory that clients may still take. Zero or less if it is short. */
  readonly spareBytes: number;
  readonly isExhausted: boolean;
  readonly limit: Limit;
  /**
   * Counts bytes of a response. Returns a promise if it must pause. Its start pauses only while memory is exhausted, or a
   * picture would wait for the next piece of every download.
   */
  received(bytes: number, isStart: boolean): Promise<void> | undefined;
  /** Counts memory that a client has made this thread take. One turn of the event loop can take too much to wait for a timer. */
  took(bytes: number): void;
  /** Adds a function that closes connections, and returns whether it has. It is called ten times per second while memory is short. */
  onShort(shed: (lack: Lack) => boolean): void;
}

/** What the system and V8 tell about the memory of a process, and their ways to free some. */
export interface ProcessMemory {
  /** Returns the memory of the container or the machine. */
  machineBytes(): number;
  /** Returns bytes: those that are resident, and the use and the limit of this thread's heap. */
  measure(): { readonly resident: number; readonly heap: number; readonly heapMax: number };
  /** Frees the buffers that wait for their next use. */
  freeIdle(): void;
  collectGarbage(): void;
  /** Returns free memory to the operating system. */
  trim(): void;
  /** Stops this thread's reads from clients and origins, until the result is called. */
  holdReads(): () => void;
}

const OWN_MEMORY: ProcessMemory = {
  machineBytes,
  measure() {
    const { used_heap_size: heap, heap_size_limit: heapMax } = getHeapStatistics();
    return { resident: residentBytes() ?? heap, heap, heapMax };
  },
  freeIdle,
  collectGarbage,
  holdReads,
  trim() {
    if (isMainThread) void trimAllocator();
  },
};

/** Compares resident memory with `memory.total`, and the heap of its thread with the limit of V8. Each HTTP thread has one. */
export class MemoryMonitor implements Memory {
  spareBytes = 0;
  isExhausted = false;
  readonly limit: Limit;
  readonly #countPause: () => void;
  readonly #clock: World['clock'];
  readonly #process: ProcessMemory;
  #collected = { resident: 0, at: 0, tookMs: 0 };
  readonly #rate = new TokenBucket({ perSecond: DOWNLOAD_RATE.least, burst: 0 }, 0);
  #trimmed = { at: 0, lowest: 0 };
  #unmeasuredBytes = 0;
  /** Whether load was shed since the last forced collection. */
  #hasShed = false;
  #lack: Lack = { exhaustedBytes: 0, criticalBytes: 0 };
  readonly #sheds: ((lack: Lack) => boolean)[] = [];
  /** Set while this thread reads nothing. */
  #resumeReads: (() => void) | undefined;
  /** The functions that continue a response when memory is no longer exhausted, and the bytes of its piece. */
  readonly #pausedStarts = new Map<() => void, number>();
  #cancel: (() => void) | undefined;

  /** Without `totalBytes`, the limit is the memory of the container or the machine. */
  constructor(
    totalBytes: number | undefined,
    { clock, metrics }: Pick<World, 'clock' | 'metrics'>,
    measured = OWN_MEMORY,
  ) {
    const max = totalBytes ?? measured.machineBytes();
    const limit = declareLimit(metrics, 'memory.total', { max, used: () => measured.measure().resident });
    const reject = () => {
      this.#hasShed = true;
      limit.reject();
    };
    this.#countPause = limit.reject;
    this.limit = { ...limit, reject };
    this.#clock = clock;
    this.#process = measured;
    this.#sample();
  }

  received(bytes: number, isStart: boolean): Promise<void> | undefined {
    this.took(bytes);
    const now = this.#clock.monotonic();
    if (this.#rate.take(now, bytes)) return undefined;
    // Charge nothing for bytes that do not pause, or a stream of pictures would run up a debt that stops all downloads.
    if (isStart && !this.isExhausted) return undefined;
    // A count alone, because a forced collection would cost more than this pause.
    this.#countPause();
    this.#rate.spend(now, bytes);
    const { promise, resolve } = Promise.withResolvers<void>();
    // End the pause of a start early. The debt may be that of a thousand responses whose connections are then cut.
    if (isStart) this.#pausedStarts.set(resolve, bytes);
    this.#clock.after(this.#rate.delayMs(now), () => {
      this.#pausedStarts.delete(resolve);
      resolve();
    });
    return promise;
  }

  took(bytes: number): void {
    this.#unmeasuredBytes += bytes;
    if (this.#unmeasuredBytes < SAMPLE_BYTES) return;
    this.#measure();
    if (!this.isExhausted) return;
    this.#shed();
    // The main thread reads responses for the HTTP threads, so it may have nothing to cut. It must wait for their cuts.
    if (this.#lack.criticalBytes > 0 && !this.#resumeReads)
      this.#holdReads(WAITING_MS, () => this.#collectIfDue(this.#measure()));
  }

  onShort(shed: (lack: Lack) => boolean): void {
    this.#sheds.push(shed);
  }

  close(): void {
    this.#cancel?.();
  }

  #sample(): void {
    const resident = this.#measure();
    const delayMs = Math.min(SAMPLE.mostMs, Math.max(SAMPLE.leastMs, this.spareBytes / SAMPLE.bytesPerMs));
    this.#cancel = this.#clock.after(untilTick(this.#clock, delayMs), () => this.#sample());
    this.#trimIfDue(this.#clock.monotonic(), resident);
    // Free what nothing uses first, so that no client waits or loses its connection for that.
    if (this.spareBytes <= 0) this.#process.freeIdle();
    if (!this.#resumeReads) this.#collectIfDue(resident);
    if (this.spareBytes <= 0) this.#shed();
  }

  /**
   * A closed connection frees its memory only in a later turn of the event loop, and only after a collection. One turn can
   * read the responses to thousands of requests that began while memory was ample. So after a critical cut, the thread
   * reads nothing until that memory is free.
   */
  #shed(): void {
    if (this.#resumeReads) return;
    const hasClosed = this.#sheds.map((shed) => shed(this.#lack)).includes(true);
    if (!hasClosed || this.#lack.criticalBytes <= 0) return;
    this.#holdReads(CLOSING_MS, () => {
      this.#collect();
      this.#process.trim();
    });
  }

  #holdReads(ms: number, free: () => void): void {
    this.#resumeReads = this.#process.holdReads();
    this.#clock.after(ms, () => {
      free();
      this.#resumeReads?.();
      this.#resumeReads = undefined;
    });
  }

  #collectIfDue(resident: number): void {
    const last = this.#collected;
    const nextAt = last.at + last.tookMs / COLLECTING_SHARE[this.isExhausted ? 'exhausted' : 'short'];
    const hasGrown = resident > last.resident + GROWTH_SHARE * this.limit.max;
    const isShort = this.spareBytes <= 0 || this.#hasShed;
    const isDue = this.#clock.monotonic() >= nextAt + (hasGrown ? 0 : RETRY_MS);
    if (isShort && isDue) this.#collect();
  }

  /** V8 does not know the limit, and would keep garbage for much longer. */
  #collect(): void {
    const startedAt = this.#clock.monotonic();
    this.#process.freeIdle();
    this.#process.collectGarbage();
    this.#hasShed = false;
    const tookMs = this.#clock.monotonic() - startedAt;
    this.#collected = { resident: this.#measure(), at: startedAt, tookMs };
  }

  #trimIfDue(now: number, resident: number): void {
    const last = this.#trimmed;
    last.lowest = Math.min(last.lowest, resident);
    const isUrgent =
      this.spareBytes < reserveOf(this.limit.max) || resident > last.lowest + TRIM_GROWTH_BYTES;
    if (now < last.at + TRIM_MS[isUrgent ? 'urgent' : 'usual']) return;
    this.#trimmed = { at: now, lowest: resident };
    this.#process.trim();
  }

  /** Updates the state, and returns the resident bytes. */
  #measure(): number {
    const { resident, heap, heapMax } = this.#process.measure();
    const { max } = this.limit;
    const below = (share: number) =>
      Math.min(
        max - share * reserveOf(max) - resident,
        ((1 - share * HEAP_RESERVE_SHARE) * heapMax - heap) * BYTES_PER_HEAP_BYTE,
      );
    this.#unmeasuredBytes = 0;
    this.#lack = { exhaustedBytes: -below(LEFT_SHARE.exhausted), criticalBytes: -below(LEFT_SHARE.critical) };
    this.isExhausted = this.#lack.exhaustedBytes >= 0;
    if (!this.isExhausted) this.#resumeStarts();
    this.spareBytes = below(1);
    const spare = Math.max(0, this.spareBytes);
    const perSecond = Math.max(DOWNLOAD_RATE.least, DOWNLOAD_RATE.perSpareByte * spare);
    this.#rate.setRate({ perSecond, burst: spare / 8 }, this.#clock.monotonic());
    return resident;
  }

  /** A resumed response may copy its piece at once, so no more go than fit below the critical level. */
  #resumeStarts(): void {
    let room = -this.#lack.criticalBytes;
    for (const [resume, bytes] of this.#pausedStarts) {
      room -= bytes;
      if (room < 0) return;
      this.#pausedStarts.delete(resume);
      resume();
    }
  }
}

/** Returns `undefined` if the process has no free file descriptor, which Linux needs for the measurement. */
export function residentBytes(): number | undefined {
  return attempt(() => process.memoryUsage.rss());
}

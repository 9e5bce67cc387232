import { codeOf } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import type { Blobs } from '../../../protocol/core/ports/blobs.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';

/** How long an unused blob is kept, real ms. Readers can finish, and a new replica can reuse the blob. */
const UNUSED_MS = 30_000;
/** Number of unused blobs above which they are deleted at once. Each takes a row. */
const UNUSED_MAX = 16_384;
/** Number of files that are deleted at the same time. */
const DELETED_AT_ONCE = 8;
/** Pause between two steps of a search for strays, real ms. Ten million files take about a quarter of an hour. */
const SEARCH_PAUSE_MS = 100;

export interface UnusedBlobsDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly blobs: Blobs;
  /** Called before a blob is deleted. */
  deleting(content: BlobHash): void;
}

/** Deletes the blobs that no entry refers to. */
export class UnusedBlobs {
  readonly #deps: UnusedBlobsDeps;
  /** The real time at which each is due. */
  readonly #due = new Map<BlobHash, number>();
  /** While the entries load, any blob may still turn out to be used. */
  #state: 'loading' | 'running' | 'stopped' = 'loading';
  #isSearching = false;
  #mustSearch = false;

  constructor(deps: UnusedBlobsDeps) {
    this.#deps = deps;
  }

  /** Call it once all entries are loaded. Resolves when the blobs that an earlier run has left behind are known. */
  start(): Promise<void> {
    if (this.#state === 'loading') this.#state = 'running';
    return this.search();
  }

  stop(): void {
    this.#state = 'stopped';
  }

  /** Schedules the deletion of a blob, unless it is used now or by then. */
  add(content: BlobHash): void {
    if (this.#isUsed(content)) return;
    this.#due.set(content, this.#deps.clock.monotonic() + UNUSED_MS);
    if (this.#due.size > UNUSED_MAX) void this.delete(Number.POSITIVE_INFINITY);
  }

  /** Deletes the blobs that are due by `until` (monotonic ms), on one disk or all. Returns their size. */
  async delete(until: number, disk?: number): Promise<number> {
    const { blobs, log, deleting } = this.#deps;
    const queue = this.#due.entries();
    let freed = 0;
    const work = async (): Promise<void> => {
      for (const [content, due] of queue) {
        if (this.#state !== 'running') return;
        if (due > until) continue;
        const file = blobs.table.get(content);
        if (file && file.disk !== (disk ?? file.disk)) continue;
        this.#due.delete(content);
        if (!file || this.#isUsed(content)) continue;
        try {
          deleting(content);
          await blobs.delete(content);
          freed += file.size;
        } catch (error) {
          log.warn('a blob could not be deleted', { content, reason: String(error) });
        }
      }
    };
    await Promise.all(Array.from({ length: Math.min(DELETED_AT_ONCE, this.#due.size) }, work));
    return freed;
  }

  /** Looks for files whose record was never written, or is damaged. A search in progress is followed by another. */
  async search(): Promise<void> {
    this.#mustSearch = true;
    if (this.#isSearching) return;
    this.#isSearching = true;
    while (this.#mustSearch && this.#state === 'running') {
      this.#mustSearch = false;
      await this.#search().catch((error: unknown) =>
        this.#deps.log.warn('the blobs could not be listed', { code: codeOf(error, 'STORE_IO') }),
      );
    }
    this.#isSearching = false;
  }

  async #search(): Promise<void> {
    const { blobs, clock, log, metrics } = this.#deps;
    let [steps, found] = [0, 0];
    for await (const strays of blobs.strays()) {
      if (this.#state !== 'running') return;
      for (const content of strays) this.add(content);
      found += strays.length;
      if (steps++ > 0) await sleep(clock, SEARCH_PAUSE_MS);
    }
    if (found === 0) return;
    metrics.count('contents_nameless_total', {}, found);
    log.info('deleting blobs that no replica refers to', { blobs: found });
  }

  #isUsed(content: BlobHash): boolean {
    const { table } = this.#deps.blobs;
    return table.referencesAt(table.rowOf(content)) > 0;
  }
}

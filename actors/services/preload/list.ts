import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { PRELOAD_PAGE_PROTOCOL } from '../../../protocol/replication/preload/messages.ts';
import { type ListedFile, PAGE_FILES, type Preload } from '../../../protocol/replication/preload/preload.ts';
import type { PreloadsDeps } from './parts.ts';
import { type PreloadTables, pageKey } from './tables.ts';

const CALL_MS = 20_000;
/** Pages that stay in memory. Peers ask for files of the few pages that they are working on. */
const CACHED_PAGES = 4;

/** The files of one preload on this PoP. */
export class FileList {
  readonly #deps: Pick<PreloadsDeps, 'streams'>;
  readonly #tables: PreloadTables;
  readonly #preload: Preload;
  readonly #cached = new BoundedMap<number, readonly ListedFile[]>(CACHED_PAGES);

  constructor(deps: Pick<PreloadsDeps, 'streams'>, tables: PreloadTables, preload: Preload) {
    this.#deps = deps;
    this.#tables = tables;
    this.#preload = preload;
  }

  /** Returns undefined if the page has not arrived yet. */
  async page(page: number): Promise<readonly ListedFile[] | undefined> {
    const files = this.#cached.get(page) ?? (await this.#tables.pages.get(pageKey(this.#preload, page)));
    if (files) this.#cached.set(page, files);
    return files;
  }

  async file(index: number): Promise<ListedFile | undefined> {
    return (await this.page(Math.floor(index / PAGE_FILES)))?.[index % PAGE_FILES];
  }

  /** Returns a page, and first fetches it from one of `sources` if it is missing. Returns undefined if none has it. */
  async obtain(page: number, sources: () => readonly PopId[]): Promise<readonly ListedFile[] | undefined> {
    const stored = await this.page(page);
    if (stored) return stored;
    const { id, site, revision, files: total } = this.#preload;
    for (const pop of sources()) {
      const files = await this.#deps.streams
        .call(pop, PRELOAD_PAGE_PROTOCOL, { id, site, index: page, revision }, { deadlineMs: CALL_MS })
        .catch(() => undefined);
      if (files?.length !== Math.min(PAGE_FILES, total - page * PAGE_FILES)) continue;
      await this.#tables.pages.put(pageKey(this.#preload, page), files);
      return files;
    }
    return undefined;
  }
}

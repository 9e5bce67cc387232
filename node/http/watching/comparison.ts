import { IndexNames, idOf, markOf } from '../../../actors/services/indexes/names.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { folderAt } from '../../../protocol/sites/folders.ts';
import { STORED_KEY_MAX } from '../../../protocol/sites/key.ts';
import { isExcepted } from '../../../protocol/sites/watching.ts';
import type { Listed } from '../formats/listing.ts';
import { keyOf } from '../prefetch/reader.ts';
import { isManifest, namedHashOf } from '../semantics/named-content.ts';

/** Maximum number of indexes that are read for a watched one. */
export const INNER_MAX = 1_024;
export const TOO_MANY_INDEXES = `it leads to more than ${INNER_MAX} indexes; name the others in \`watch\``;
export const ALL_FOREIGN = 'all its URLs belong to other hosts or have a token';
/** Maximum number of new files in one version of an index. The first ones count, because feeds begin with the newest. */
export const NEW_MAX = 20_000;
/** Maximum number of series whose last known file is remembered. conda-forge has 31,000. */
const SERIES_MAX = 100_000;

/** A file of the site that an index lists. */
export type File = Listed & { readonly key: ResourceKey };

/** What was known before an index was read. */
export interface Before {
  readonly names: IndexNames | undefined;
  /** Whether the files are new if there are no `names`. */
  readonly isNew: boolean;
  /** Ids of the pages that other sitemaps have named. */
  readonly moved: ReadonlySet<number>;
}

/** Sorts the files of one version of an index. */
export class Comparison {
  readonly names = new IndexNames();
  /** The new files, and those with new content. */
  readonly added: File[] = [];
  readonly replaced: ResourceKey[] = [];
  readonly indexes: File[] = [];
  /** For each series, the last file that is not new. Only kept if the earlier version has no names. */
  readonly #lastKnown = new BoundedMap<string, ResourceKey>(SERIES_MAX);
  readonly #site: Site;
  readonly #url: URL;
  readonly #before: Before;
  #remark: string | undefined;
  #foreign: string | undefined;
  #hasOwn = false;

  constructor(site: Site, url: string, before: Before) {
    this.#site = site;
    this.#url = new URL(url);
    this.#before = before;
  }

  /** Why files that a client finds in the index are not prefetched. */
  get remark(): string | undefined {
    if (this.#hasOwn || this.#foreign === undefined) return this.#remark;
    return `${ALL_FOREIGN}, such as ${this.#foreign}`;
  }

  /** Returns the previous version of a new file. */
  predecessorOf({ series }: File): ResourceKey | undefined {
    return this.#before.names?.lastOf(series) ?? this.#lastKnown.get(shortened(series));
  }

  add(file: Listed): void {
    const key = this.#keyOf(file);
    if (!key) return;
    const id = idOf(key);
    if (this.names.has(id) || (file.isIndex && !this.#addIndex({ ...file, key }))) return;
    const { names: earlier, isNew, moved } = this.#before;
    const mark = markOf(file.hash?.hex);
    const series = shortened(file.series);
    this.names.add(key, series, mark, id);
    if (series && earlier?.hasNames === false && earlier.has(id)) this.#lastKnown.set(series, key);
    if (earlier?.contradicts(id, mark)) this.replaced.push(key);
    else if ((earlier ? earlier.has(id) : !isNew) || moved.has(id)) return;
    if (this.added.length < NEW_MAX) this.added.push({ ...file, key });
    else this.#remark ??= `only the first ${NEW_MAX} of its new files were replicated`;
  }

  /** Returns undefined for a file that cannot be prefetched. */
  #keyOf(file: Listed): ResourceKey | undefined {
    const url = new URL(file.url);
    // The origin of one folder must not have the files of another purged.
    const folder = folderAt(this.#site, this.#url.pathname);
    const isOutside = folder !== undefined && folder !== folderAt(this.#site, url.pathname);
    const key = isOutside ? undefined : keyOf(url, { host: this.#url.host, site: this.#site });
    const shown = () => (url.origin + url.pathname).slice(0, 100);
    this.#hasOwn ||= key !== undefined;
    if ((key ?? (url.host === this.#url.host ? file.url : '')).length > STORED_KEY_MAX)
      this.#remark ??= `URLs of more than ${STORED_KEY_MAX} characters are not stored, such as ${shown()}…`;
    else if (!key) this.#foreign ??= shown();
    else if (key.includes('%EF%BF%BD'))
      this.#remark ??= `it is not in the encoding that it states: ${shown()}`;
    else if (!isNeverCached(this.#site, key)) return key;
    return undefined;
  }

  /** Returns whether the index is prefetched too. */
  #addIndex(file: File): boolean {
    const path = stablePathOf(file, this.#url.href);
    // Read a manifest despite an exception, which only keeps its digest from being watched on its own.
    if (!isManifest(path) && !file.parser && isExcepted(this.#site, path)) return false;
    if (this.indexes.length < INNER_MAX) this.indexes.push(file);
    else this.#remark ??= TOO_MANY_INDEXES;
    // Prefetch only an index whose name has its hash, because any other would soon be outdated.
    return namedHashOf(file.key) !== undefined;
  }
}

export const shortened = (series = ''): string => series.replace(/\s/g, ' ').slice(0, 256);

export const isPackageList = ({ isIndex, series }: Listed): boolean =>
  !!isIndex && !!series?.endsWith('/Packages');

/** Returns the path of an inner index that does not change with its content. */
export const stablePathOf = (file: Listed, outer: string): string =>
  new URL(isPackageList(file) ? (file.series ?? '') : file.url, outer).pathname;

import { LRUCache } from 'lru-cache';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica, Validity } from '../../../protocol/core/replica.ts';
import { originalHost } from '../../../protocol/sites/overflow-names.ts';
import type { Resolved } from '../admission/request.ts';
import { Lookup, type Selected } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { Form } from '../semantics/codings.ts';
import { unkeyedNames } from '../semantics/variants.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';

/** Maximum number of host names. A site with a wildcard has any number of them. */
export const NAMES_MAX = 16_384;
/** Approximate memory of a copy without its body and headers, bytes. */
const OVERHEAD_BYTES = 3_072;
/** Approximate memory of a copy with a usual body, bytes. */
const USUAL_BYTES = 16 * 1024;
/** Share of the memory from which a new copy displaces others. */
const FULL_SHARE = 0.9;
const NONE: readonly Kept[] = [];

/** A replica that a thread may serve while its snapshot is current. */
export interface ThreadCopy {
  /** Has its `body`, unless that is a blob. */
  readonly replica: Replica;
  readonly encoded: Partial<Record<Form, Uint8Array>>;
  readonly snapshot: Snapshot;
  /** Whether the store has a particular variant of the resource, which this thread may lack. */
  readonly hasParticular: boolean;
}

/** A copy in memory. A thread has no other replicas. */
export interface Kept extends Replica, Omit<ThreadCopy, 'replica'> {
  parsed: StoredResponse | undefined;
}

/** The site of a host name. A new charter outdates the snapshot. */
export interface NamedSite {
  readonly hostName: string;
  /** Only the id if the thread already has this version of the site. */
  readonly site: Site | SiteId;
  readonly snapshot: Snapshot;
}

/** The replicas in the memory of a thread, and the sites that it knows. */
export class ThreadCache {
  readonly #changes: ChangeCounters;
  readonly #variants: LRUCache<Key16, readonly Kept[]>;
  /** The tags of the resources that were last read from the disk, about as many as fit into memory. */
  readonly #lastRead: Uint32Array;
  readonly #sitesById = new Map<SiteId, Site>();
  readonly #sitesByName = new BoundedMap<
    string,
    { readonly site: Site | undefined; readonly snapshot: Snapshot }
  >(NAMES_MAX);

  constructor(maxBytes: number, changes: ChangeCounters) {
    this.#changes = changes;
    this.#lastRead = new Uint32Array(Math.ceil(maxBytes / USUAL_BYTES));
    this.#variants = new LRUCache({
      maxSize: maxBytes,
      sizeCalculation: (replicas) => replicas.reduce((sum, replica) => sum + sizeOf(replica), 0),
    });
  }

  addSite({ hostName, site, snapshot }: NamedSite): void {
    if (typeof site !== 'string') this.#sitesById.set(site.id, site);
    this.#sitesByName.set(hostName, {
      site: typeof site === 'string' ? this.#sitesById.get(site) : site,
      snapshot,
    });
  }

  add({ replica, encoded, snapshot, hasParticular }: ThreadCopy): void {
    this.#keep({ encoded, snapshot, hasParticular, parsed: undefined, ...replica });
  }

  /** Keeps a replica from the disk. If memory is full, only at its second read within a short time: most get no other. */
  keepIfRepeated(replica: Kept): void {
    const { calculatedSize, maxSize } = this.#variants;
    const tag = tagOf(replica.key16);
    const slot = tag % this.#lastRead.length;
    if (this.#lastRead[slot] === tag || calculatedSize < FULL_SHARE * maxSize) this.#keep(replica);
    this.#lastRead[slot] = tag;
  }

  #keep(replica: Kept): void {
    const others = this.get(replica.key16).filter(
      (other) => other.variant !== replica.variant && this.validity(other) === 'valid',
    );
    this.#variants.set(replica.key16, [...others, replica]);
  }

  siteOf(hostName: string): Site | undefined {
    const named = this.#sitesByName.get(hostName);
    return named && this.#changes.isCurrent(named.snapshot) ? named.site : undefined;
  }

  /** Returns the host that the name of a redirect stands for, if this thread knows its site. */
  hostOf(host: string): string | undefined {
    return originalHost(host, this.#sitesById.values());
  }

  get(key16: Key16): readonly Kept[] {
    return this.#variants.get(key16) ?? NONE;
  }

  readonly encoded = (replica: Replica, coding: Form): Uint8Array | undefined =>
    (replica as Kept).encoded[coding];

  validity(replica: Replica): Validity {
    return this.#changes.isCurrent((replica as Kept).snapshot) ? 'valid' : 'gone';
  }

  delete(key16: Key16): void {
    this.#variants.delete(key16);
  }
}

/** Selects among the copies of a thread only if no variant that it lacks could be the better one. */
export class CopyLookup extends Lookup {
  override select(
    resolved: Resolved,
    lines: RequestLines,
    replicas?: readonly Replica[],
  ): Selected | undefined {
    const selected = super.select(resolved, lines, replicas);
    if (!selected || replicas) return selected;
    const { stored } = selected;
    const mayHaveOwn =
      (stored.replica as Kept).hasParticular &&
      !stored.isParticular &&
      unkeyedNames(lines, stored).length > 0;
    return mayHaveOwn ? undefined : selected;
  }
}

function sizeOf({ key, variant, body, headers, encoded }: Kept): number {
  let size = OVERHEAD_BYTES + key.length + variant.length + (body?.length ?? 0);
  for (const [name, value] of headers) size += name.length + value.length;
  for (const bytes of Object.values(encoded)) size += bytes.length;
  return size;
}

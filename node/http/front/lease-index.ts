/** Maximum memory of an index, bytes. */
export const INDEX_BYTES_MAX = 32 << 20;
/** Estimated memory of an entry, and of each of its tokens. */
const ITEM_BYTES = 128;

interface Entry {
  readonly tokens: readonly string[];
  readonly until: number;
}

const sizeOf = (name: string, tokens: readonly string[]) => name.length + ITEM_BYTES * (1 + tokens.length);

/**
 * Finds the responses in a front by their tokens. Expired entries stay until their space is needed, because a front may
 * serve such responses while all daemons are down.
 */
export class LeaseIndex {
  /** By name, oldest lease first. */
  readonly #entries = new Map<string, Entry>();
  readonly #names = new Map<string, Set<string>>();
  #bytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  /** Records a lease. Returns false if the index is full of leases that have not expired. */
  add(name: string, lease: Entry, now: number): boolean {
    for (const [oldest, { until }] of this.#entries) {
      if (this.#bytes + sizeOf(name, lease.tokens) <= INDEX_BYTES_MAX) break;
      if (until > now) return false;
      this.#remove(oldest);
    }
    // Merge with the earlier lease, because the front may still keep its response, such as another variant.
    const known = this.#remove(name);
    const earlier = known && known.until > now ? known : lease;
    const tokens = [...new Set([...earlier.tokens, ...lease.tokens])];
    this.#entries.set(name, { tokens, until: Math.max(earlier.until, lease.until) });
    this.#bytes += sizeOf(name, tokens);
    for (const token of tokens)
      this.#names.set(token, (this.#names.get(token) ?? new Set<string>()).add(name));
    return true;
  }

  /** Removes the entries with any of the tokens, and returns their names. */
  take(tokens: readonly string[]): string[] {
    return tokens.flatMap((token) =>
      [...(this.#names.get(token) ?? [])].filter((name) => this.#remove(name)),
    );
  }

  #remove(name: string): Entry | undefined {
    const entry = this.#entries.get(name);
    if (!entry) return undefined;
    this.#entries.delete(name);
    this.#bytes -= sizeOf(name, entry.tokens);
    for (const token of entry.tokens) {
      const names = this.#names.get(token);
      if (names?.delete(name) && names.size === 0) this.#names.delete(token);
    }
    return entry;
  }
}

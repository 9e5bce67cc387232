import { LRUCache } from 'lru-cache';
import type { BlobHash, Key16 } from '../../../protocol/ids.ts';
import type { FetchTicket, ReplicaIndex } from '../../../protocol/replica.ts';
import { type Fields, firstOf } from '../caching/fields.ts';
import type { Heuristic } from '../caching/freshness.ts';
import { type ByteRange, parseRanges } from '../caching/ranges.ts';
import { storability } from '../caching/storability.ts';
import { surrogateKeysOf } from '../caching/surrogate-keys.ts';
import { ifRangeMatches } from '../caching/validators.ts';
import { hasUnkeyedCoding, variantOf, varyNames } from '../caching/vary.ts';
import type { EdgeRequest, Resolved } from './request.ts';
import { type Fetched, StoredResponse, storedFields } from './stored-response.ts';

/** Maximum total size of cached partial responses, bytes. */
const BYTES_MAX = 32 * 1024 * 1024;
/** Maximum size of one cached range, bytes. */
export const PART_MAX = 4 * 1024 * 1024;
/** Maximum number of cached ranges per resource. */
const PIECES_MAX = 256;
/** Memory that an entry may keep in use: key, variant and headers. A small piece pins a slab of Node's buffer pool. */
const ENTRY_BYTES = 16 * 1024;
const PIECE_BYTES = 8 * 1024;

interface Piece extends ByteRange {
  readonly bytes: Buffer;
}

/** The cached ranges of one response. */
interface PartialEntry {
  readonly stored: StoredResponse;
  readonly ticket: FetchTicket;
  readonly tags: readonly string[];
  readonly size: number;
  /** Sorted by start offset. */
  readonly pieces: readonly Piece[];
}

/** A response whose cached bytes cover a requested range. `read` takes offsets in the complete body. */
export interface PartialResponse {
  readonly stored: StoredResponse;
  read(start?: number, end?: number): AsyncIterable<Uint8Array>;
}

/**
 * Memory cache of partial responses (206), for bodies too large to store and ranges far ahead of a fill. Ranges with
 * the same strong validator are combined (RFC 9110 §15.3.7.3, RFC 9111 §3.4). They follow the same caching rules as
 * complete responses, but are never replicated.
 */
export class PartialResponses {
  readonly #index: ReplicaIndex;
  readonly #heuristic: Heuristic | undefined;
  readonly #via: string;
  readonly #known = new LRUCache<Key16, PartialEntry>({
    maxSize: BYTES_MAX,
    sizeCalculation: ({ pieces }) =>
      pieces.reduce((sum, { bytes }) => sum + PIECE_BYTES + bytes.length, ENTRY_BYTES),
  });

  constructor(index: ReplicaIndex, heuristic: Heuristic | undefined, via: string) {
    this.#index = index;
    this.#heuristic = heuristic;
    this.#via = via;
  }

  drop(key16: Key16): void {
    this.#known.delete(key16);
  }

  /** Returns the partial response that covers a request for a single range, if any. `now` is real Unix ms. */
  find({ key16 }: Resolved, request: EdgeRequest, now: number): PartialResponse | undefined {
    const known = request.range === undefined ? undefined : this.#known.get(key16);
    if (!known || request.range === undefined || !known.stored.selectedBy(request.lines)) return undefined;
    if (this.#index.purgedSince(known.ticket, known.tags)) {
      this.drop(key16);
      return undefined;
    }
    if (!ifRangeMatches(request.conditions.ifRange, known.stored.headers, now)) return undefined;
    const [range, more] = parseRanges(request.range, known.size) ?? [];
    if (!range || more) return undefined;
    const piece = known.pieces.find(({ start, end }) => start <= range.start && range.end <= end);
    if (!piece) return undefined;
    return {
      stored: known.stored,
      read: async function* (start = 0, end = known.size) {
        yield piece.bytes.subarray(start - piece.start, end - piece.start);
      },
    };
  }

  /** Caches a partial response if it is storable and its length matches Content-Range. */
  keep(resolved: Resolved, request: EdgeRequest, fetched: Fetched, bytes: Buffer): void {
    const { site, key16 } = resolved;
    const { ticket, response } = fetched;
    const range = contentRange(firstOf(response.headers, 'content-range'));
    // Other `cutOff` rules require revalidation until purges are reconciled, which partial responses do not support.
    if (
      response.status !== 206 ||
      !range ||
      bytes.length !== range.end - range.start ||
      site.cutOff !== 'serve-stale' ||
      hasUnkeyedCoding(response.headers, request.lines)
    )
      return;
    const stored = this.#storable(resolved, request, fetched, range.size);
    if (!stored) return;
    const known = this.#known.get(key16);
    const joins = known && known.size === range.size && sameContent(known.stored, stored);
    const pieces = joined(joins ? known.pieces : [], { start: range.start, end: range.end, bytes });
    if (pieces.length > PIECES_MAX) return;
    const oldest = joins && known.ticket.ordinal < ticket.ordinal ? known.ticket : ticket;
    this.#known.set(key16, {
      stored,
      ticket: oldest,
      tags: surrogateKeysOf(stored.headers),
      size: range.size,
      pieces,
    });
  }

  #storable(
    { site, key, key16 }: Resolved,
    request: EdgeRequest,
    { response, requestedAt, receivedAt, ticket }: Fetched,
    size: number,
  ): StoredResponse | undefined {
    // A 206 has the same caching headers as the complete response (RFC 9110 §15.3.7).
    const whole = { status: 200, headers: response.headers };
    const verdict = storability(request, whole, this.#heuristic, response.receivedAt);
    if (!verdict.store || verdict.lifetime === 0) return undefined;
    const headers: Fields = storedFields(response, [...verdict.omit, 'content-range']);
    const names = varyNames(headers);
    if (names === '*') return undefined;
    const { ordinal: _, ...place } = ticket;
    const replica = {
      ...place,
      ...{ key, key16, site: site.id, variant: variantOf(names, request.lines), status: 200, headers },
      ...{ content: '' as BlobHash, size, requestedAt, receivedAt, fence: new Map(), tags: [] },
      ...{
        version: { time: 0, counter: 0, pop: '' as never },
        source: 'client' as const,
        group: 0,
        rules: 0,
      },
    };
    return new StoredResponse(replica, this.#heuristic, this.#via, site.private);
  }
}

/** Parses Content-Range. Returns `undefined` if it is invalid or lacks the complete length. */
export function contentRange(text: string | undefined): (ByteRange & { readonly size: number }) | undefined {
  const match = /^bytes (\d{1,15})-(\d{1,15})\/(\d{1,15})$/i.exec(text ?? '');
  if (!match) return undefined;
  const [start, last, size] = match.slice(1).map(Number) as [number, number, number];
  return start <= last && last < size ? { start, end: last + 1, size } : undefined;
}

function sameContent(a: StoredResponse, b: StoredResponse): boolean {
  const tag = firstOf(a.headers, 'etag');
  const strong = tag !== undefined && !tag.startsWith('W/');
  return strong && tag === firstOf(b.headers, 'etag') && a.replica.variant === b.replica.variant;
}

/** Adds a piece and merges it with adjacent or overlapping ones, up to `PART_MAX` bytes. */
function joined(pieces: readonly Piece[], added: Piece): Piece[] {
  let { start, end, bytes } = added;
  const apart: Piece[] = [];
  for (const piece of pieces) {
    const touches = piece.start <= end && start <= piece.end;
    if (touches && Math.max(end, piece.end) - Math.min(start, piece.start) <= PART_MAX) {
      const before = piece.bytes.subarray(0, Math.max(0, start - piece.start));
      const after = piece.bytes.subarray(Math.min(piece.bytes.length, Math.max(0, end - piece.start)));
      bytes = Buffer.concat([before, bytes, after]);
      start = Math.min(start, piece.start);
      end = start + bytes.length;
    } else apart.push(piece);
  }
  return [...apart, { start, end, bytes }].sort((a, b) => a.start - b.start);
}

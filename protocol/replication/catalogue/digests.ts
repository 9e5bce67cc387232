import { BoundedMap } from '../../core/bounded-map.ts';
import type { PopId } from '../../core/ids.ts';
import { mix32 } from '../../core/math/rendezvous.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import type { Value } from '../../core/wire/packing.ts';
import { bytes, rows, uint } from '../../core/wire/schemas.ts';

// Cache digests, as in Squid. An announcement takes some hundred bytes at every PoP, so only the latest ones are kept. For
// the rest of a large store, a PoP pulls a Bloom filter of the tags in a peer's table, which takes a byte and a half per file.
//
// B misses /old.zip, which A stored a month ago. A's digest has the tag, so B asks A before the origin.
//
// - A digest is a guess. It is minutes old, and names about one in 200 files wrongly, so only one such peer is asked.
// - What a peer has announced about a file, stored or deleted, overrides its digest.
// - It has pages for equal ranges of tags, each a filter of its own, so it is built and sent in small steps.

export const DIGEST_PAGES = 1_024;
export const TAGS_PER_PAGE = 2 ** 32 / DIGEST_PAGES;
export const DIGEST_BYTES_PER_FILE = 1.5;
const PROBES = 7;
/** Enough for 350 million files. */
const PAGE_BYTES_MAX = 512 * 1024;
/** Maximum number of deletions that are remembered for one peer. */
const WITHDRAWN_MAX = 16_384;

const digestReply = record({
  /** Number of files; 0 if the peer has no digest for the caller. */
  files: uint(),
  /** Grows by one with each response that the peer stores. */
  stores: uint(),
  /** The requested page, and some that follow. */
  pages: rows(bytes(PAGE_BYTES_MAX), DIGEST_PAGES),
});
export type DigestReply = Value<typeof digestReply>;

/** Requests a page of the digest of all that a PoP stores, by its number. `DIGEST_PAGES` asks for none. */
export const DIGEST_PROTOCOL = streamProtocol({
  name: 'digest',
  id: '/presage/digest/1',
  concurrency: 2,
  request: messageCodec('digest request', uint(DIGEST_PAGES)),
  reply: messageCodec('digest', within(2 * PAGE_BYTES_MAX, digestReply)),
});

/** Part of the protocol, like `PROBES`. It mixes as the end of MurmurHash3 does. */
function bitOf(tag: number, probe: number, page: Uint8Array): number {
  return (mix32((tag + Math.imul(probe, 0x9e3779b9)) | 0) >>> 1) % (8 * page.length);
}

export function digestPageOf(tags: readonly number[]): Uint8Array {
  const page = new Uint8Array(Math.min(PAGE_BYTES_MAX, Math.ceil(DIGEST_BYTES_PER_FILE * tags.length)));
  for (const tag of tags)
    for (let probe = 0; probe < PROBES; probe += 1) {
      const bit = bitOf(tag, probe, page);
      page[bit >>> 3]! |= 1 << (bit & 7);
    }
  return page;
}

const EMPTY = new Uint8Array();

/** What one peer probably stores. */
export class Digest {
  readonly pop: PopId;
  bytes = 0;
  readonly #pages = new Array<Uint8Array>(DIGEST_PAGES).fill(EMPTY);
  readonly #withdrawn = new BoundedMap<number, true>(WITHDRAWN_MAX);

  constructor(pop: PopId) {
    this.pop = pop;
  }

  setPage(number: number, page: Uint8Array): void {
    this.bytes += page.length - this.#pages[number]!.length;
    this.#pages[number] = page;
  }

  /** Drops the last pages. The others still find their share of the files. */
  shrinkTo(bytes: number): void {
    for (let number = DIGEST_PAGES - 1; this.bytes > bytes; number -= 1) this.setPage(number, EMPTY);
  }

  has(tag: number): boolean {
    const page = this.#pages[Math.floor(tag / TAGS_PER_PAGE)];
    if (!page?.length) return false;
    for (let probe = 0; probe < PROBES; probe += 1) {
      const bit = bitOf(tag, probe, page);
      if ((page[bit >>> 3]! & (1 << (bit & 7))) === 0) return false;
    }
    return !this.#withdrawn.has(tag);
  }

  announced(tag: number, isHeld: boolean): void {
    if (isHeld) this.#withdrawn.delete(tag);
    else if (this.has(tag)) this.#withdrawn.set(tag, true);
  }
}

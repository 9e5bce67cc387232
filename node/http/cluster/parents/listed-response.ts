import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Piece } from '../../../../protocol/core/ports/extents.ts';
import type { World } from '../../../../protocol/core/ports/world.ts';
import {
  HEAD_BYTES,
  indexAt,
  rangeOfSlice,
  SLICE_BYTES,
  type SlicedFile,
  START_BYTES,
  sliceKey,
  WHOLE_BYTES_MAX,
} from '../../../../protocol/core/slices.ts';
import type { ChildCall, Listed, SliceRecord } from '../../../../protocol/replication/parent-messages.ts';
import { Member, RelayList } from '../../../../protocol/replication/relay-list.ts';
import type { Reply } from '../../cache/reply.ts';
import { idOf } from '../../fills/slices/downloads.ts';
import { type ByteRange, rangeIn } from '../../semantics/ranges.ts';

/** Number of versions whose lists a parent keeps. Forgetting one only splits its children into two. */
const LISTS_MAX = 1_024;

type Sliced = Reply & { readonly file: SlicedFile; readonly slices: NonNullable<Reply['slices']> };

interface Listing {
  readonly child: PopId;
  /** Whether a client waits for the first bytes. */
  readonly isUrgent: boolean;
  notify(listed: Listed): void;
}

/** The parent's side of `protocol/replication/relay-list.ts`. */
export class RelayLists {
  readonly #deps: Pick<World, 'clock' | 'random'>;
  readonly #lists = new BoundedMap<string, { readonly id: number; readonly list: RelayList }>(LISTS_MAX);

  constructor(deps: Pick<World, 'clock' | 'random'>) {
    this.#deps = deps;
  }

  /** Lists a response, if it is a long part of a sliced file. `whole` is the reply before its range was applied. */
  join(whole: Reply, { status, fields, body }: Reply, listing: Listing): ListedResponse | undefined {
    const { file, slices, source } = whole;
    const range = rangeIn({ status, headers: fields, length: body.size });
    if (!file || !slices || !source.isReusable || !range || range.end - range.start <= WHOLE_BYTES_MAX)
      return undefined;
    const known = this.#lists.get(idOf(file)) ?? { id: this.#deps.random.uint32(), list: new RelayList() };
    this.#lists.set(idOf(file), known);
    return new ListedResponse({ ...whole, file, slices }, range, { ...listing, ...known }, this.#deps);
  }
}

/** A response to a child that may be a relay, and may have one. */
export class ListedResponse {
  readonly #reply: Sliced;
  readonly #range: ByteRange;
  /** The slices that a relay may send. The parent sends the bytes around them. */
  readonly #relayed: ByteRange;
  readonly #listing: Listing & { readonly id: number; readonly list: RelayList };
  readonly #member: Member;
  readonly #clock: World['clock'];
  /** Whether the child gets records. One that begins with bytes never changes. */
  readonly hasRelay: boolean;

  constructor(
    reply: Sliced,
    range: ByteRange,
    listing: Listing & { readonly id: number; readonly list: RelayList },
    { clock }: Pick<World, 'clock'>,
  ) {
    const end = range.end === reply.file.size ? range.end : indexAt(range.end) * SLICE_BYTES;
    this.#reply = reply;
    this.#range = range;
    this.#relayed = { start: sliceFrom(range.start + (listing.isUrgent ? START_BYTES : 0)), end };
    this.#listing = listing;
    this.#clock = clock;
    this.#member = new Member(listing.child, { start: sliceFrom(range.start), end }, () => this.announce());
    this.#member.position = this.#relayed.start;
    listing.list.join(this.#member, clock.monotonic(), listing.isUrgent);
    this.hasRelay = this.#member.source !== undefined;
  }

  /** Tells the child its list, and its present relay. */
  announce(): void {
    const { start, end } = this.#relayed;
    const key = sliceKey({ file: this.#reply.file, index: indexAt(start) });
    const slices = this.hasRelay ? { key, end } : undefined;
    this.#listing.notify({ kind: 'listed', list: this.#listing.id, slices, relay: this.#member.source?.pop });
  }

  /** Yields the body, with records in place of the slices that the parent has stored. */
  async *parts(): AsyncGenerator<Piece | SliceRecord> {
    const { file, body, slices } = this.#reply;
    const [range, relayed] = [this.#range, this.#relayed];
    if (range.start < relayed.start) yield* body.read(range.start, relayed.start);
    for await (const [index, slice] of slices(relayed))
      yield slice instanceof Uint8Array
        ? slice
        : { kind: 'record', ...rangeOfSlice({ file, index }), hash: slice.content };
    if (relayed.end < range.end) yield* body.read(relayed.end, range.end);
  }

  reported({ progress, left }: ChildCall): void {
    const { list } = this.#listing;
    const member = this.#member;
    if (progress)
      list.progress(member, { position: this.#range.start + progress.read, waitedMs: progress.waitedMs });
    if (left) list.left(member, left);
  }

  end(isComplete: boolean): void {
    this.#listing.list.leave(this.#member, isComplete, this.#clock.monotonic());
  }
}

/** Returns the start of the first slice that does not begin before an offset. */
const sliceFrom = (offset: number): number =>
  offset <= HEAD_BYTES ? HEAD_BYTES : Math.ceil(offset / SLICE_BYTES) * SLICE_BYTES;

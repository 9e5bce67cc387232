import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import type { Key16 } from '../../../../protocol/core/ids.ts';
import type { Piece } from '../../../../protocol/core/ports/extents.ts';
import { isParticular } from '../../../../protocol/core/replica.ts';
import {
  HEAD_BYTES,
  SLICE_BYTES,
  type SlicedFile,
  STORED_HEAD_BYTES,
} from '../../../../protocol/core/slices.ts';
import { needsClient } from '../../../../protocol/sites/origins.ts';
import type { Exchange } from '../../admission/exchange.ts';
import type { Resolved } from '../../admission/request.ts';
import type { Cache } from '../../cache/cache.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { BodySource, Reply } from '../../cache/reply.ts';
import { failureReply, isOfCache } from '../../delivery/errors.ts';
import type { BegunFile } from '../../messages/messages.ts';
import { forwardRead } from '../../proxy/reads.ts';
import { firstOf } from '../../semantics/fields.ts';
import { type ByteRange, rangeIn } from '../../semantics/ranges.ts';
import { rangesToSend } from '../../semantics/requested-ranges.ts';
import { BodyChecksum } from '../body-checksum.ts';
import { withoutCookies, withoutUnkeyed } from '../fill.ts';
import { fillFor } from '../fill-request.ts';
import type { Fills } from '../fills.ts';
import type { Growth } from '../growth.ts';
import { clientRequest } from '../requests.ts';
import { checkedRanges } from './checked-ranges.ts';
import { isVersion } from './origin-ranges.ts';
import { Remainder } from './remainder.ts';
import { SliceReader } from './slice-reader.ts';

// Large files are cached in slices, as with the `slice` module of nginx, so that a seek in a video does not fetch all
// of it. The URL itself stores only the *head*: the headers and the first 32 KiB. Each slice of 1 MiB is a resource of
// its own, which is filled, collapsed, replicated and evicted like any other.
//
// A player requests 3 MiB from the middle of a film. The lookup finds the head, which names the version.
// `slice-reader.ts` reads the slices of that range from the store, and fills the missing ones from peers or the origin
// (`slicer.ts`).
//
// - Versions never mix. The key of a slice names its version, and the origin gets If-Range with each request for one.
// - Only the head is revalidated. A slice lives as long as its head.
// - If the origin answers with another version, the head is dropped. A request that has got no byte yet starts again.
// - If the origin sends a whole file slowly, further connections fetch its last slices (`slice-reader.ts`).
// - If a slice fails after the first byte, the rest is requested in one piece (`remainder.ts`).

/** Size above which the reads of a file may be far apart, as in an archive of map tiles or a table, bytes. */
const HUGE_BYTES = 16 * SLICE_BYTES;
/** Size up to which a read of such a file does not by itself justify fetching a slice, bytes. */
const SMALL_BYTES = SLICE_BYTES / 4;
/** Time for which a head is taken to be current, demand ms. Its slices may still be on their way to another PoP. */
const RECENT_MS = 10_000;

/** Serves large files from their head and their slices. */
export class Slices {
  readonly #context: EdgeContext;
  readonly #cache: Cache;
  readonly #fills: Fills;
  readonly #growth: Growth;

  constructor(context: EdgeContext, cache: Cache, fills: Fills, growth: Growth) {
    this.#context = context;
    this.#cache = cache;
    this.#fills = fills;
    this.#growth = growth;
  }

  /** Turns the reply with the head of a file into that with the file. Returns any other reply as it is. */
  async complete(exchange: Exchange, head: Reply): Promise<Reply> {
    const reply = head.file ? await this.#replyOf(exchange, head, head.file) : head;
    if (reply) return reply;
    const other = await head.fallback?.();
    if (!other) throw new PresageError('ORIGIN_CHANGED');
    return this.complete(exchange, other);
  }

  /** Returns the reply that a thread has begun. Its body can be read from the end of the head on. */
  rest(exchange: Exchange, { file, fields, isReusable, sentParts, arrivedAt }: BegunFile): Reply {
    const context = this.#context;
    const source = { kind: 'hit', why: 'partial', isReusable } as const;
    const reader = this.#readerFor(exchange, { fields, source }, file, context.deps.demand.at(arrivedAt));
    async function* read(start = 0, end = file.size): AsyncGenerator<Piece> {
      const checksum = new BodyChecksum();
      for (const part of sentParts) checksum.addHashed(part);
      const sent = sentParts.length > 0 && checksum.length === start ? checksum : undefined;
      let at = start;
      try {
        if (exchange.bypass)
          throw new PresageError('CONTENT_FENCED', 'new rules keep the file from the cache');
        for await (const piece of reader.read({ start, end })) {
          await sent?.addPiece(piece);
          at += piece.length;
          yield piece;
        }
      } catch (error) {
        const remainder = new Remainder(context, exchange, file, { start: at, end }, sent);
        yield* reader.isFormer ? remainder.readIfEqual() : remainder.read(undefined, coded(error));
      }
    }
    return {
      status: 200,
      fields,
      file,
      body: { size: file.size, read },
      source: {
        ...source,
        get kind() {
          return reader.fetched ?? source.kind;
        },
      },
      size: () => STORED_HEAD_BYTES,
    };
  }

  /** Returns `undefined` if the file has changed, or if `only-if-cached` forbids a fetch. */
  async #replyOf(exchange: Exchange, head: Reply, file: SlicedFile): Promise<Reply | undefined> {
    const context = this.#context;
    const { slicer } = this.#fills;
    const { request, resolved, permit } = exchange;
    const { source } = head;
    if (slicer.isRetired(file) && !slicer.downloadOf(permit, file)) return undefined;
    const reader = this.#readerFor(exchange, head, file);
    const isFromStore = source.kind === 'hit' || source.kind === 'stale';
    const mayFetch = !request.directives.has('only-if-cached');
    const wanted = rangesToSend(request, head.fields, file.size, context.deps.clock.now());
    const ranges = isFromStore ? wanted : [];
    const isSmall = wanted.reduce((sum, { start, end }) => sum + end - start, 0) <= SMALL_BYTES;
    const needsSlices =
      request.range !== undefined && mayFetch && !wanted.every((range) => reader.isArriving(range));
    // The origin would have another version by the time that a slice is requested.
    if (needsSlices && this.#isGrowing(exchange) && (await reader.lacking(wanted)).length > 0)
      return (
        this.#cache.partialReply(exchange, { kind: 'hit' }) ??
        this.#passRange(exchange, head, file, 'growing')
      );
    if (needsSlices && isSmall) {
      const lacking = file.size > HUGE_BYTES ? await reader.lacking(wanted) : [];
      if (lacking.filter((slice) => this.#isFirstRead(slice)).length > 0)
        return this.#passRange(exchange, head, file, 'small-range');
    }
    // A token for the origin may expire before a slow client needs the last slice.
    const mayExpire = resolved.signed || needsClient(resolved.effectiveRules.settings);
    const checked = (range: ByteRange) => checkedRanges(range, !request.range);
    const missing = await reader.firstMissing(mayFetch && !mayExpire ? ranges.flatMap(checked) : ranges);
    const isPartial = missing !== undefined;
    if (isPartial && !mayFetch) return undefined;
    const passOn = () => forwardRead(context, exchange, { why: 'partial' });
    const isLong = wanted.some(({ start, end }) => end - start > 2 * SLICE_BYTES);
    if (isPartial && ((mayExpire && isLong) || request.signsNarrowing || request.hasAuthorization))
      return passOn();

    const now = context.deps.demand.now();
    const isRecent = now - (source.stored?.replica.receivedAt ?? now) < RECENT_MS;
    const mayMeetChange = !request.range && !isRecent && (isPartial || source.kind === 'peer');
    let hasBegun = false;
    /** If a slice fails after the first byte, the rest comes in one piece. */
    async function* read(start = 0, end = file.size): AsyncGenerator<Piece> {
      const sent = end - start === file.size ? new BodyChecksum() : undefined;
      let at = start;
      try {
        // Stored slices may be outdated. A download will need the missing ones, which reveal it while there is a choice.
        const isLater = !isLong && (missing ?? 0) * SLICE_BYTES > start;
        // A slice from another PoP reveals nothing.
        const lacking = mayMeetChange ? await reader.firstLacking(checked({ start, end })) : undefined;
        if (lacking !== undefined) await reader.open(lacking);
        else if (missing && (!request.range || isLater)) await reader.open(missing);
        const mayBeOutdated = isPartial || needsSlices;
        for await (const piece of joined(head.body, reader, { start, end }, mayBeOutdated)) {
          await sent?.addPiece(piece);
          at += piece.length;
          hasBegun = true;
          yield piece;
        }
      } catch (error) {
        const failure = coded(error);
        const own = slicer.downloadOf(permit, file);
        // Before the first byte, the client can still get the origin's response to its own request.
        const hasChoice = !hasBegun && !own?.isOpen && failure.data.retryAfterMs === undefined;
        if (hasChoice || !mayFetch || permit.signal.aborted) throw error;
        for await (const piece of new Remainder(context, exchange, file, { start: at, end }, sent).read(
          own,
          failure,
        )) {
          hasBegun = true;
          yield piece;
        }
      }
    }
    const { stored, isReusable = false } = source;
    return {
      ...head,
      status: 200,
      fields: head.fields.filter(([name]) => name !== 'content-range'),
      body: { size: file.size, read },
      source: {
        ...(isPartial ? { why: 'partial', stored, isReusable } : source),
        // Only the slices that were read tell how far the request had to go.
        get kind() {
          return source.kind === 'miss' ? 'miss' : (reader.fetched ?? source.kind);
        },
      },
      fallback: async (error) => {
        if (slicer.isRetired(file)) return head.fallback?.();
        const failure = coded(error);
        // If the origin has refused or redirected this client, it should get that response.
        if (isOfCache(failure) || failure.data.refusal !== undefined) return passOn();
        return failureReply(failure, context.pop, 'partial');
      },
      // Slices have their own demand, so that for the resource concerns only the head.
      size: () => STORED_HEAD_BYTES,
      content: () => ({ headers: head.fields, read: () => [] }),
    };
  }

  #isGrowing({ resolved }: Exchange): boolean {
    return this.#growth.growingSize(resolved.key16) !== undefined;
  }

  #isFirstRead(slice: Key16): boolean {
    const isFirst = !this.#fills.records.get(slice).wasRead;
    this.#fills.records.edit(slice).wasRead = true;
    return isFirst;
  }

  /** Passes a range on. Like a slice, its response may show that the file has changed. */
  async #passRange(exchange: Exchange, head: Reply, file: SlicedFile, detail: string): Promise<Reply> {
    const { isReusable = false } = head.source;
    const reply = await forwardRead(this.#context, exchange, {
      why: 'partial',
      detail,
      isReusable,
    });
    const length = Number(firstOf(reply.fields, 'content-length')) || undefined;
    const response = { status: reply.status, headers: reply.fields, length };
    const coding = firstOf(reply.fields, 'content-encoding') ?? file.coding;
    if (rangeIn(response) && coding === file.coding && !isVersion(response, file))
      this.#fills.slicer.retire(file, exchange.resolved);
    return { ...reply, size: () => STORED_HEAD_BYTES };
  }

  #readerFor(
    exchange: Exchange,
    head: Pick<Reply, 'fields' | 'source'>,
    file: SlicedFile,
    begunAt?: number,
  ): SliceReader {
    const { demand, observeSlice } = this.#context.deps;
    const { request, client, permit, child } = exchange;
    const outgoing = clientRequest(this.#context, exchange);
    const isOwn = isParticular(file.variant);
    const used = ({ key, key16, site, signed, hasQuery }: Resolved, size: number) =>
      observeSlice?.({
        key,
        key16,
        site,
        size,
        region: client.region,
        clientPrefixHash: client.prefixHash,
        // The request for the file counts all bytes.
        bytes: 0,
        at: demand.now(),
        query: hasQuery,
        shareable: head.source.isReusable === true && !request.hasAuthorization && !signed,
      });
    // Like the head, or one user's slice could enter a public file with the same validator.
    const wanted = withoutCookies(isOwn ? outgoing : withoutUnkeyed(outgoing, head.fields));
    const reading = fillFor(request.range ? 'client' : 'download', wanted, {
      skipsPeers: isOwn || outgoing.uncollapsed,
    });
    return new SliceReader(this.#context, this.#fills, file, reading, {
      begunAt,
      beforeFetch: permit.beforeFetch,
      // The reader of a segment goes on with the rest of the slice. One that has sought a position does not go back.
      completes: ({ key16 }, { start, end }) =>
        !this.#isGrowing(exchange) &&
        (file.size <= HUGE_BYTES ||
          (end - start > SMALL_BYTES && end < file.size) ||
          !this.#isFirstRead(key16)),
      // A child has counted the demand of its client.
      used: child ? ({ key16 }) => child.passedOn(key16) : used,
      reads: child?.reads,
    });
  }
}

/** Yields a range of the file. With `mayBeOutdated`, the head waits for the first slice, which may reveal a change. */
async function* joined(head: BodySource, reader: SliceReader, range: ByteRange, mayBeOutdated: boolean) {
  const slices = reader.read(range);
  try {
    const first = mayBeOutdated ? await slices.next() : undefined;
    if (range.start < HEAD_BYTES) yield* head.read(range.start, Math.min(range.end, HEAD_BYTES));
    if (first && !first.done) yield first.value;
    yield* slices;
  } finally {
    await slices.return(undefined);
  }
}

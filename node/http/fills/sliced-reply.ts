import { coded, codeOf } from '../../../protocol/errors.ts';
import { isParticular } from '../../../protocol/replica.ts';
import { HEAD_BYTES, SLICE_BYTES, type SlicedFile, STORED_HEAD_BYTES } from '../../../protocol/slices.ts';
import type { Exchange, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import { type BodySource, type Draft, rangesToSend, send } from '../delivery/delivery.ts';
import { sendError } from '../delivery/errors.ts';
import { forwardRange } from '../proxy/reads.ts';
import { withoutLines } from '../semantics/fields.ts';
import type { ByteRange } from '../semantics/ranges.ts';
import { type FillRequest, withoutUnkeyed } from './fill.ts';
import type { Fills } from './fills.ts';
import { Fingerprint, Remainder } from './remainder.ts';
import { SliceReader } from './slice-reader.ts';

/** Part of a range that must be stored for `hit` in Cache-Status, bytes. Checking all would delay a long video. */
const CHECKED_BYTES = 64 * SLICE_BYTES;

/** The head of a sliced file, stored or arriving, and how it would be served by itself. */
export interface Head extends Pick<Served, 'hit' | 'used' | 'isReusable'> {
  readonly file: SlicedFile;
  readonly cacheStatus: string;
  draft(cacheStatus: string): Draft;
}

/**
 * Serves a request from a head and its slices. Returns `undefined`, with nothing sent, if the file has changed or if
 * `only-if-cached` forbids a fetch. If a slice fails later, the rest comes in one piece. Versions never mix.
 */
export async function sendSliced(
  context: EdgeContext,
  fills: Fills,
  exchange: Exchange,
  wanted: FillRequest,
  { file, hit, used, isReusable, ...head }: Head,
): Promise<Served | undefined> {
  const { deps, pop } = context;
  const { request, response, permit, usedSlice } = exchange;
  const own = () => fills.slicer.downloadOf(permit, file);
  if (fills.slicer.isRetired(file) && !own()) return undefined;
  const { stored: headers, body: headBody } = head.draft(head.cacheStatus);
  // Slices belong to the version, so the interim responses of their requests are not for this client.
  const { interim: _, ...forSlices } = isParticular(file.variant)
    ? { ...wanted, askPeers: false }
    : withoutUnkeyed(wanted, headers);
  const client = {
    beforeFetch: permit.beforeFetch,
    used: (slice: Resolved, size: number) => usedSlice(slice, size, isReusable),
  };
  const reader = new SliceReader(context, fills, file, { ...forSlices, isBulk: !request.range }, client);
  const isFromStore = hit === 'hit' || hit === 'stale';
  const mayFetch = !request.directives.has('only-if-cached');
  const ranges = isFromStore ? rangesToSend(request, headers, file.size, deps.clock.now()) : [];
  let missing: number | undefined;
  for (const { start, end } of ranges)
    missing ??= await reader.firstMissing({
      start,
      end: mayFetch ? Math.min(end, start + CHECKED_BYTES) : end,
    });
  const isPartial = missing !== undefined;
  if (isPartial && !mayFetch) return undefined;
  // A token for the origin may expire before a slow client needs the last slice.
  if (isPartial && exchange.resolved.signed && ranges.some(({ start, end }) => end - start > 2 * SLICE_BYTES))
    return forwardRange(context, exchange, `${pop}; fwd=partial`);

  async function* read(start = 0, end = file.size): AsyncGenerator<Uint8Array> {
    const isWhole = end - start === file.size;
    const mayFail = !isFromStore || isPartial || file.size > CHECKED_BYTES;
    const sent = isWhole && mayFail ? new Fingerprint() : undefined;
    let at = start;
    try {
      try {
        // Stored slices may be outdated. A download will need the missing ones, which reveal it while there is a choice.
        if (missing && !request.range) await reader.open(missing);
        for await (const piece of joined(headBody, reader, { start, end }, isPartial)) {
          at += piece.length;
          sent?.add(piece);
          yield piece;
        }
      } catch (error) {
        const failure = coded(error);
        // Before the first byte, the client can still get the origin's response to its own request.
        const hasChoice = !response.headersSent && !own()?.isOpen && failure.data.retryAfterMs === undefined;
        if (hasChoice || !mayFetch || permit.signal.aborted) throw error;
        yield* new Remainder(context, exchange, file, { start: at, end }, sent).read(own(), failure);
      }
    } catch (error) {
      if (response.headersSent && !response.destroyed)
        deps.metrics.count('edge_cut_total', { code: codeOf(error) });
      throw error;
    }
  }
  const draft = wholeOf(head.draft(isPartial ? 'fwd=partial' : head.cacheStatus), {
    size: file.size,
    whole: undefined,
    read,
  });
  try {
    const sent = await send(request, response, draft, deps.clock.now());
    const how = hit === 'miss' ? hit : (reader.fetched ?? hit);
    // Slices have their own demand, so that for the resource concerns only the head.
    return {
      ...notFromStore(sent, how, isReusable),
      used,
      size: STORED_HEAD_BYTES,
      content: { headers, read: () => [] },
    };
  } catch (error) {
    if (fills.slicer.isRetired(file)) return undefined;
    // The origin has refused or redirected this client, which should get that response.
    if (coded(error).data.refusal !== undefined)
      return forwardRange(context, exchange, `${pop}; fwd=partial`);
    return notFromStore(sendError(response, coded(error), pop, `${pop}; fwd=partial`), 'miss');
  }
}

/** Turns the draft for a head into that for its file. */
const wholeOf = (draft: Draft, body: BodySource): Draft => ({
  ...draft,
  status: 200,
  body,
  head: withoutLines(draft.head, ['content-range']),
  shortHead: withoutLines(draft.shortHead, ['content-range']),
});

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

import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import { type Key16, key16Of } from '../../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import { atMost } from '../../../../protocol/core/ports/waiting.ts';
import { commonVariant } from '../../../../protocol/core/replica.ts';
import {
  fileOfHead,
  HEAD_BYTES,
  HEAD_RANGE,
  HEAD_STATUS,
  indexAt,
  rangeOfSlice,
  SLICE_BYTES,
  type Slice,
  type SlicedFile,
  STORED_HEAD_BYTES,
  sliceCount,
  sliceKey,
  WHOLE_BYTES_MAX,
} from '../../../../protocol/core/slices.ts';
import { statedDigest } from '../../../../protocol/replication/provenance/comparison.ts';
import { needsClient } from '../../../../protocol/sites/origins.ts';
import type { Requester } from '../../admission/quotas.ts';
import type { Resolved } from '../../admission/request.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { Fetched } from '../../cache/stored-response.ts';
import { formatOf } from '../../formats/formats.ts';
import { discard } from '../../origins/bodies.ts';
import { forwardOnly } from '../../origins/body-reader.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import { isVersion, rangeField, refusalOf, sized } from '../../origins/ranges.ts';
import { codingOf, type Fields, firstOf } from '../../semantics/fields.ts';
import { namedHashOf } from '../../semantics/named-content.ts';
import { type ByteRange, contentRange, OF_MESSAGE, rangeIn } from '../../semantics/ranges.ts';
import { ifRangeMatches } from '../../semantics/validators.ts';
import { variantFor } from '../../semantics/variants.ts';
import { isShareablePart } from '../continued-reply.ts';
import type { Fill, FillRequest } from '../fill.ts';
import { extentOf } from '../fill-request.ts';
import { fieldsSelecting } from '../requests.ts';
import { ONE_URL } from '../withdrawals.ts';
import type { Download } from './download.ts';
import { Downloads, idOf, readerOf } from './downloads.ts';
import { Proofs } from './proofs.ts';
import { runFrom } from './runs.ts';
import { sliceFields } from './slice-fields.ts';
import { Twins } from './twins.ts';

/** How long a version is not sliced after the origin has failed to send a range of it, real ms. */
const RETIRED_MS = 10 * 60_000;
const RETIRED_MAX = 16_384;
/** Maximum time that a client's range waits for the head of its file, real ms. */
const HEAD_WAIT_MS = 2_500;
/** Statuses with which an origin shows its current version, or that it has none. Others may be temporary or personal. */
const CONCLUSIVE = new Set([200, 206, 404, 410, 412, 416]);

/** Sends the request of a fill to the origin, with additional fields. */
type SendRange = (fields: Fields) => Promise<Fetched>;

interface SliceFetch {
  readonly request: FillRequest;
  readonly fill: Fill;
  readonly send: SendRange;
}

/** A response, and its place in the file. */
interface Part {
  readonly fetched: Fetched;
  readonly range: ByteRange;
}

const isHead = ({ start, end }: ByteRange): boolean => start === 0 && end === HEAD_BYTES;

/** Requests heads and slices from origins, and turns them into responses that a fill stores like any other. */
export class Slicer {
  readonly downloads: Downloads;
  readonly proofs: Proofs;
  readonly twins: Twins;
  readonly #context: EdgeContext;
  /** The heads of the files of which these bodies are another range. */
  readonly #heads = new WeakMap<object, Buffer>();
  /** Retired versions, until this monotonic time, ms. */
  readonly #retired = new BoundedMap<string, number>(RETIRED_MAX);

  constructor(context: EdgeContext) {
    this.#context = context;
    this.downloads = new Downloads(context);
    this.proofs = new Proofs(context);
    this.twins = new Twins(context, this.proofs, this.downloads);
  }

  /** Whether a reader may request slices before it needs them; see `SliceTurns`. */
  mayReadAhead(requester: Requester, file: SlicedFile): boolean {
    return !this.#context.sliceTurns.isSerial(readerOf(requester, file));
  }

  /** See `Download.brings`. */
  isComing(slice: Slice): boolean {
    return this.downloads.of(slice.file).some((open) => open.brings(rangeOfSlice(slice)));
  }

  /** Whether the file of which a response is a part may be stored. */
  isStorable(request: FillRequest, response: OriginResponse): boolean {
    return !this.#context.policyOfWhole(request.resolved, response).refusal;
  }

  /**
   * Sends a client's range as it came. Further requests follow only if the file can be sliced, and the client does not
   * depend on them.
   */
  async fetchOwnRange(request: FillRequest, fields: Fields, send: SendRange): Promise<Fetched> {
    const fetched = await send(fields);
    const { response } = fetched;
    const range = response.status === 206 ? rangeIn(response) : undefined;
    if (!range || !this.isStorable(request, response)) return fetched;
    const part = sized(response, range);
    const file = this.#fileOfPart(request, part);
    // After If-Range, a 206 may lack fields of the complete response (RFC 9110 §15.3.7).
    const hasAllFields = firstOf(fields, 'if-range') === undefined;
    const isStart = range.start === 0 && hasAllFields;
    if (file && isStart && range.end >= HEAD_BYTES) return { ...fetched, response: part };
    if (file) return { ...fetched, response: await this.#withHead(request, file, part, send) };
    const isWhole = isStart && range.end === range.size && range.size <= this.#context.options.maxObjectBytes;
    return isWhole ? { ...fetched, response: asWhole(part) } : fetched;
  }

  /** Whether the file of which a response is a range may be stored in slices. */
  canSlice(request: FillRequest, response: OriginResponse): boolean {
    return (
      response.status === 206 &&
      this.isStorable(request, response) &&
      this.#fileOfPart(request, response) !== undefined
    );
  }

  #fileOfPart(request: FillRequest, part: OriginResponse): SlicedFile | undefined {
    const size = rangeIn(part)?.size ?? 0;
    return size > wholeMaxOf(request, part) ? this.#describe(request, part, size) : undefined;
  }

  /** Requests the head for a response with another range. Returns the response, which is usable in any case. */
  async #withHead(
    request: FillRequest,
    file: SlicedFile,
    part: OriginResponse,
    send: SendRange,
  ): Promise<OriginResponse> {
    // Read a short body now, to free the connection that the request for the head may need.
    const body = (part.length ?? 0) <= SLICE_BYTES ? Readable.from([await bytesOf(part)]) : part.body;
    const requested = send([rangeField(HEAD_RANGE)]).then(async ({ response }) => {
      const range = response.status === 206 && isVersion(response, file) ? rangeIn(response) : undefined;
      if (range && isHead(range) && this.isStorable(request, response))
        return { headers: response.headers, bytes: await bytesOf(sized(response, range)) };
      response.body.destroy();
      return undefined;
    });
    const head = await atMost(this.#context.deps.clock, HEAD_WAIT_MS, requested).catch(() => undefined);
    if (!head) return { ...part, body };
    this.#heads.set(body, head.bytes);
    const isMissing = (name: string) => !OF_MESSAGE.test(name) && firstOf(part.headers, name) === undefined;
    return { ...part, body, headers: [...part.headers, ...head.headers.filter(([name]) => isMissing(name))] };
  }

  /**
   * Whether the origin has failed to send a range of this version, usually because the file has changed. If the version
   * appears again, as with two servers that have different ETags, it is stored in one piece.
   */
  isRetired(file: SlicedFile | undefined): boolean {
    if (!file || this.#retired.size === 0) return false;
    return (this.#retired.get(idOf(file)) ?? 0) > this.#context.deps.clock.monotonic();
  }

  /** Stops using a version, and deletes its stored head, so that peers do not start downloads that would be cut. */
  retire(file: SlicedFile, { site }: Resolved): void {
    this.#retired.set(idOf(file), this.#context.deps.clock.monotonic() + RETIRED_MS);
    void this.#dropRetiredHead(key16Of(file.key, site.secret));
  }

  /** Removes a version that lacks the hash in its URL from all PoPs. Otherwise the same peer would send its slices again. */
  async refute(file: SlicedFile, resolved: Resolved): Promise<void> {
    const { metrics, log, written } = this.#context.deps;
    const { site, key, key16 } = resolved;
    if (this.isRetired(file)) return;
    this.retire(file, resolved);
    metrics.count('edge_not_stored_total', { code: 'ORIGIN_CORRUPT' });
    log.warn('a file lacks the hash in its URL, and is purged', { key16, code: 'ORIGIN_CORRUPT' });
    await written?.([{ site: site.id, key, key16, ...ONE_URL, isReplaced: true }]);
  }

  async #dropRetiredHead(key16: Key16): Promise<void> {
    const { index } = this.#context.deps;
    const head = (await index.load(key16)).find((replica) => this.isRetired(fileOfHead(replica)));
    if (head) await index.drop(key16, head.variant);
  }

  /** Requests the start of a file. A small file is returned as a complete response. */
  async fetchHead(request: FillRequest, send: SendRange): Promise<Fetched> {
    const fetched = await send([rangeField(HEAD_RANGE)]);
    const { response } = fetched;
    const range = rangeIn(response);
    if (response.status !== 206 || !range) return fetched;
    if (range.start === 0 && range.end === range.size) return { ...fetched, response: asWhole(response) };
    const part = sized(response, range);
    if (range.size > wholeMaxOf(request, response) || !isHead(range)) return { ...fetched, response: part };
    discard(part);
    return send([]);
  }

  /** Returns the file whose head can be stored in place of a response, if any. */
  fileOf(request: FillRequest, response: OriginResponse): SlicedFile | undefined {
    const size = this.#heads.has(response.body) ? rangeIn(response)?.size : sizeToSlice(request, response);
    return size === undefined ? undefined : this.#describe(request, response, size);
  }

  #describe(request: FillRequest, response: OriginResponse, size: number): SlicedFile | undefined {
    const { options, limits } = this.#context;
    if (options.maxObjectBytes < SLICE_BYTES) return undefined;
    if (size <= options.maxObjectBytes && staysWhole(request, response, size)) return undefined;
    const variant = variantFor(request.lines, { ...response, status: 200 });
    const headers = headFields(response, size);
    const file = fileOfHead({ key: request.resolved.key, variant, status: HEAD_STATUS, headers });
    const isUsable =
      file &&
      ifRangeMatches(file.validator, headers, response.receivedAt) &&
      fieldsSelecting(commonVariant(variant)) &&
      sliceKey({ file, index: sliceCount(file) }).length <= limits.key.max;
    return isUsable && !this.isRetired(file) ? file : undefined;
  }

  /** Cuts the head from a response. The rest of the body stays available to `fetchSlice`. */
  cutHead(file: SlicedFile, fetched: Fetched, request: FillRequest, fill: Fill): Fetched {
    // Append the version's id. PoPs recognize a new version by its content, and two may start with the same bytes.
    const suffix = Buffer.from(idOf(file), 'hex');
    const head = this.#heads.get(fetched.response.body);
    const download = this.downloads.open(file, fetched, {
      request,
      fill,
      start: head ? HEAD_BYTES : 0,
      isRun: false,
    });
    const response = {
      ...fetched.response,
      status: HEAD_STATUS,
      headers: headFields(fetched.response, file.size),
      length: STORED_HEAD_BYTES,
      body: head ? Readable.from([head, suffix]) : download.cut(HEAD_RANGE, fill.waiters, suffix),
    };
    return { ...fetched, response };
  }

  /** Returns a slice as a complete response. Throws `ORIGIN_CHANGED`, or any other `ORIGIN_*`. */
  async fetchSlice(slice: Slice, request: FillRequest, fill: Fill, send: SendRange): Promise<Fetched> {
    const { downloads } = this;
    const { file } = slice;
    const wanted = rangeOfSlice(slice);
    for (let hasWaited = false; ; hasWaited = true) {
      const expected = request.list === undefined && downloads.expected(slice, request);
      const isLate = expected && !(await expected);
      const open = downloads.with(slice, request);
      const turn = open?.turnOf(wanted);
      if (turn) await turn;
      if (open && fits(open, wanted, fill)) return cutSlice(open, wanted, fill);
      // An earlier slice may have begun a run while this one waited.
      if (isLate || hasWaited || !downloads.brings(slice, request, open)) break;
    }
    if (request.list !== undefined) throw new PresageError('CONTENT_MISSING', 'a relay requests nothing');
    const parent = request.wantedUntil ? fill.route()?.pops[0] : undefined;
    const run = runFrom(this.#context, slice, request, {
      parent,
      limit: downloads.nextAfter(file, wanted.start),
    });
    const answered = this.#fetchRun(file, wanted, run, { request, fill, send });
    if (run.end > wanted.end) downloads.expect(file, run, parent !== undefined, answered);
    return answered;
  }

  /** Requests a run, and returns its first slice. */
  async #fetchRun(file: SlicedFile, wanted: ByteRange, run: ByteRange, how: SliceFetch): Promise<Fetched> {
    const { request, fill } = how;
    const { fetched, range } = await this.#fetchRange(file, run, how);
    const { response } = fetched;
    if (range.start === wanted.start && range.end === wanted.end)
      return { ...fetched, response: asSlice(response) };
    if (range.end < wanted.end) {
      const body = Readable.from([await buffer(this.#completed(file, wanted, { fetched, range }, how))]);
      return { ...fetched, response: asSlice({ ...response, body, length: wanted.end - wanted.start }) };
    }
    // If the origin ignores ranges, one response serves all slices that were requested together.
    const open =
      response.status === 200
        ? this.downloads.with({ file, index: indexAt(wanted.start) }, request)
        : undefined;
    const turn = open?.turnOf(wanted);
    if (turn) await turn;
    if (open && fits(open, wanted, fill)) {
      response.body.destroy();
      return cutSlice(open, wanted, fill);
    }
    const download = this.downloads.open(file, fetched, { request, fill, start: wanted.start, isRun: true });
    return cutSlice(download, wanted, fill);
  }

  /** Yields a slice from an origin that limits the length of its ranges. */
  async *#completed(
    file: SlicedFile,
    wanted: ByteRange,
    first: Part,
    how: SliceFetch,
  ): AsyncGenerator<Buffer> {
    for (
      let [part, at] = [first, wanted.start];
      ;
      part = await this.#fetchRange(file, { start: at, end: wanted.end }, how)
    ) {
      const { fetched, range } = part;
      const { body, length } = fetched.response;
      const end = Math.min(range.end, wanted.end);
      try {
        for await (const piece of forwardOnly(body, length)(at - range.start, end - range.start, false)) {
          at += piece.length;
          yield piece;
        }
      } catch (error) {
        throw coded(error, 'ORIGIN_UNREACHABLE');
      } finally {
        body.destroy();
      }
      if (at === wanted.end) return;
      if (at < end) throw new PresageError('ORIGIN_UNREACHABLE', 'the body ended early');
    }
  }

  /** Returns a response of this version that contains the first byte of a range. */
  async #fetchRange(file: SlicedFile, wanted: ByteRange, { request, fill, send }: SliceFetch): Promise<Part> {
    const sendRange = () => send([rangeField(wanted), ['if-range', file.validator]]);
    // Only clients take turns here, because background requests have their own pace.
    const fetched = await (fill.isOwnRequest
      ? sendRange()
      : this.#context.sliceTurns.sendSlice(readerOf(request.requester, file), sendRange));
    const { response } = fetched;
    const { status } = response;
    // Reject an unshareable part: a client's address may get it a private version with the same validator.
    const isOwn = status < 300 && !isShareablePart(this.#context, request.resolved, response);
    const range = !isOwn && isVersion(response, file) ? rangeIn(response) : undefined;
    const isUsable = range !== undefined && range.start <= wanted.start && range.end > wanted.start;
    // Keep the file after a 404 or 410 to a background request. The origin may still serve it to clients.
    const isHidden = fill.isOwnRequest && (status === 404 || status === 410);
    // An origin that ignores ranges retires the version too, but responses in progress finish from its 200.
    if (CONCLUSIVE.has(status) && !isHidden && !isOwn && !(isUsable && status === 206))
      this.retire(file, request.resolved);
    if (isUsable) return { fetched: { ...fetched, response: sized(response, range) }, range };
    response.body.destroy();
    throw refusalOf(response);
  }
}

/** Returns the fields of a head, given a response with any part of the file. The checksums of a 200 hold for the file. */
export const headFields = (
  { status, headers }: Pick<OriginResponse, 'status' | 'headers'>,
  size: number,
): Fields => [
  ...headers.filter(
    ([name]) =>
      name !== 'accept-ranges' && (!OF_MESSAGE.test(name) || (status === 200 && name.startsWith('x-'))),
  ),
  ['accept-ranges', 'bytes'],
  ['content-range', contentRange(HEAD_RANGE, size)],
];

/** Returns the size of the file if a response starts with its head, and the origin supports ranges. */
function sizeToSlice(request: FillRequest, response: OriginResponse): number | undefined {
  const { ownRange, resolved } = request;
  const extent = extentOf(request);
  const { status, headers, length = 0 } = response;
  if (extent === 'head' && status === 206) {
    const range = rangeIn(response);
    if (!range || !ownRange) return range && isHead(range) ? range.size : undefined;
    const hasHead =
      range.start === 0 && range.end >= HEAD_BYTES && firstOf(ownRange, 'if-range') === undefined;
    return hasHead && range.size > wholeMaxOf(request, response) ? range.size : undefined;
  }
  // A 200 for the range of another version is an ordinary download. For any other range, it shows that ranges are ignored.
  const isDownload =
    extent === 'by-size' ||
    !ifRangeMatches(ownRange && firstOf(ownRange, 'if-range'), headers, response.receivedAt);
  if (!isDownload || status !== 200 || length <= WHOLE_BYTES_MAX) return undefined;
  // Do not slice if the origin needs a token, which may expire before a slow client needs the last slice.
  if (resolved.signed || needsClient(resolved.effectiveRules.settings)) return undefined;
  // Keep the file whole, because the origin's digest can verify all of it, but not a slice.
  if (resolved.site.verify === 'origin' && statedDigest(response)) return undefined;
  return firstOf(headers, 'accept-ranges')?.toLowerCase() === 'bytes' ? length : undefined;
}

/**
 * Whether a file that its URL names by hash is checked in one piece. The hash may be that of its decoded bytes, and the
 * credentials of its client may expire before the last slice.
 */
const staysWhole = ({ resolved }: FillRequest, { headers }: OriginResponse, size: number): boolean =>
  namedHashOf(resolved.key) !== undefined &&
  (size <= WHOLE_BYTES_MAX ||
    codingOf(headers) !== 'identity' ||
    resolved.signed ||
    needsClient(resolved.effectiveRules.settings));

/** Only a response in one piece can be sent in one write, or scanned for its parts. */
const wholeMaxOf = ({ resolved }: FillRequest, { headers }: OriginResponse): number =>
  formatOf(resolved.path, headers) ? SLICE_BYTES : PIECE_BYTES;

const asWhole = (response: OriginResponse): OriginResponse => ({
  ...response,
  status: 200,
  sentStatus: response.status,
  headers: response.headers.filter(([name]) => name !== 'content-range'),
});

const bytesOf = ({ body }: OriginResponse): Promise<Buffer> =>
  buffer(body).catch((error) => Promise.reject(coded(error, 'ORIGIN_UNREACHABLE')));

const fits = (open: Download, range: ByteRange, { ticket }: Fill): boolean =>
  open.fetched.ticket.configHash === ticket.configHash && open.reaches(range) && !open.isOutdated();

function cutSlice(download: Download, range: ByteRange, fill: Fill): Fetched {
  const { ticket, waiters } = fill;
  fill.download = download;
  const { fetched, attendance } = download;
  // Finish the slice for the others even if its reader leaves, because the response will not have these bytes again.
  if (attendance) waiters.add({ network: waiters.leader.network, signal: attendance });
  const body = download.cut(range, waiters);
  return {
    ...fetched,
    silence: download.silence,
    // Use the download's purge fence, so that purges and moves since its origin request apply to this slice.
    ticket: { ...ticket, ordinal: fetched.ticket.ordinal, configHash: fetched.ticket.configHash },
    response: asSlice({ ...fetched.response, body, length: range.end - range.start }),
  };
}

const asSlice = (response: OriginResponse): OriginResponse => ({
  ...response,
  status: 200,
  headers: sliceFields(response.headers),
});

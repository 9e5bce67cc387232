import { hash } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { coded, PresageError } from '../../../protocol/errors.ts';
import { PIECE_BYTES } from '../../../protocol/ports/blobs.ts';
import { statedDigest } from '../../../protocol/provenance/comparison.ts';
import {
  fileOfHead,
  HEAD_BYTES,
  HEAD_STATUS,
  rangeOfSlice,
  SLICE_BYTES,
  type Slice,
  type SlicedFile,
  STORED_HEAD_BYTES,
  sliceCount,
  sliceKey,
} from '../../../protocol/slices.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched } from '../cache/stored-response.ts';
import { type Fields, firstOf } from '../caching/fields.ts';
import { type ByteRange, contentRange, OF_MESSAGE, rangeIn } from '../caching/ranges.ts';
import { ifRangeMatches } from '../caching/validators.ts';
import { variantOf, varyNames } from '../caching/vary.ts';
import type { OriginResponse } from '../connections/origin.ts';
import { formatOf } from '../scanning/formats.ts';
import { fieldsSelecting } from './background.ts';
import { Download } from './download.ts';
import type { Fill, FillRequest } from './fill.ts';
import { fetchRest, isVersion, type Send, sized } from './origin-ranges.ts';

/** Maximum size of a file that stays in one piece if it is requested without a range, bytes. It includes most segments. */
const WHOLE_BYTES_MAX = 8 * SLICE_BYTES;
/** How long a version is not sliced after the origin has failed to send a range of it, real ms. */
const RETIRED_MS = 10 * 60_000;
const RETIRED_MAX = 16_384;
const HEAD_RANGE = { start: 0, end: HEAD_BYTES };
/** Statuses with which an origin shows its current version, or that it has none. Others may be temporary or personal. */
const CONCLUSIVE = new Set([200, 206, 404, 410, 412, 416]);
/** Fields that only the head keeps. */
const OF_HEAD =
  /^(?:content-.*|(?:repr-)?digest|accept-ranges|last-modified|vary|no-vary-search|set-cookie|link)$/;

const idOf = (file: SlicedFile): string => hash('sha256', sliceKey({ file, index: 0 }));
const isHead = ({ start, end }: ByteRange): boolean => start === 0 && end === HEAD_BYTES;
const rangeField = ({ start, end }: ByteRange) => ['range', `bytes=${start}-${end - 1}`] as const;

/** Requests heads and slices from origins, and turns them into responses that a fill stores like any other. */
export class Slicer {
  readonly #context: EdgeContext;
  /** Each of them occupies an origin connection, which limits their number. */
  readonly #downloads = new Map<string, Download>();
  /** Retired versions, until this monotonic time, ms. */
  readonly #retired = new BoundedMap<string, number>(RETIRED_MAX);

  constructor(context: EdgeContext) {
    this.#context = context;
  }

  /**
   * Whether the origin has failed to send a range of this version, usually because the file has changed. If the version
   * appears again, as with two servers that have different ETags, it is stored in one piece.
   */
  isRetired(file: SlicedFile | undefined): boolean {
    if (!file || this.#retired.size === 0) return false;
    return (this.#retired.get(idOf(file)) ?? 0) > this.#context.deps.clock.monotonic();
  }

  /** Requests the start of a file. A small file is returned as a complete response. */
  async fetchHead({ resolved }: FillRequest, send: Send): Promise<Fetched> {
    const fetched = await send([rangeField(HEAD_RANGE)]);
    const { response } = fetched;
    const range = rangeIn(response);
    if (response.status !== 206 || !range) return fetched;
    if (range.start === 0 && range.end === range.size) {
      const headers = response.headers.filter(([name]) => name !== 'content-range');
      return { ...fetched, response: { ...response, status: 200, headers } };
    }
    // Only a response in one piece can be sent in one write, or scanned for its parts.
    const wholeMax = formatOf(resolved.path, response.headers) ? SLICE_BYTES : PIECE_BYTES;
    const part = sized(response, range);
    if (range.size > wholeMax || !isHead(range)) return { ...fetched, response: part };
    const body = await buffer(part.body).catch((error) => {
      throw coded(error, 'ORIGIN_UNREACHABLE');
    });
    return fetchRest({ range, headers: response.headers, body }, send, response.receivedAt);
  }

  /** Returns the file whose head should be stored in place of a response, if any. */
  fileOf(request: FillRequest, response: OriginResponse): SlicedFile | undefined {
    const { options, limits } = this.#context;
    const size = sizeToSlice(request, response);
    if (size === undefined || options.maxObjectBytes < SLICE_BYTES) return undefined;
    const names = varyNames(response.headers);
    if (names === '*') return undefined;
    const variant = variantOf(names, request.lines);
    const headers = headFields(response.headers, size);
    const file = fileOfHead({ key: request.resolved.key, variant, status: HEAD_STATUS, headers });
    const isUsable =
      file &&
      ifRangeMatches(file.validator, headers, response.receivedAt) &&
      fieldsSelecting(variant) &&
      sliceKey({ file, index: sliceCount(file) }).length <= limits.key.max;
    return isUsable && !this.isRetired(file) ? file : undefined;
  }

  /** Cuts the head from a response. The rest of the body stays available to `fetchSlice` for a short time. */
  cutHead(file: SlicedFile, fetched: Fetched, { waiters }: Fill): Fetched {
    // PoPs recognize a new version by its content, and two versions may start with the same bytes.
    const suffix = Buffer.from(idOf(file), 'hex');
    const response = {
      ...fetched.response,
      status: HEAD_STATUS,
      headers: headFields(fetched.response.headers, file.size),
      length: STORED_HEAD_BYTES,
      body: this.#open(file, fetched).cut(HEAD_RANGE, waiters, suffix),
    };
    return { ...fetched, response };
  }

  /** Returns a slice as a complete response. Throws `ORIGIN_CHANGED`, or any other `ORIGIN_*`. */
  async fetchSlice(slice: Slice, fill: Fill, send: Send): Promise<Fetched> {
    const { file } = slice;
    const wanted = rangeOfSlice(slice);
    const open = this.#downloads.get(idOf(file));
    if (open?.reaches(wanted) && !this.#context.deps.index.purgedSince(open.fetched.ticket))
      return cutSlice(open, wanted, fill);
    const fetched = await send([rangeField(wanted), ['if-range', file.validator]]);
    const { response } = fetched;
    const { status } = response;
    const range = isVersion(response, file) ? rangeIn(response) : undefined;
    if (range?.start === wanted.start && range.end === wanted.end)
      return { ...fetched, response: asSlice(sized(response, range)) };
    if (CONCLUSIVE.has(status))
      this.#retired.set(idOf(file), this.#context.deps.clock.monotonic() + RETIRED_MS);
    // The origin has ignored the range. Responses in progress can still be completed.
    if (range && status === 200) return cutSlice(this.#open(file, fetched), wanted, fill);
    response.body.destroy();
    const code = status >= 500 || status === 429 ? 'ORIGIN_UNREACHABLE' : 'ORIGIN_CHANGED';
    throw new PresageError(code, `the origin responded with status ${status} in place of a slice`);
  }

  #open(file: SlicedFile, fetched: Fetched): Download {
    const download = new Download(fetched, this.#context.deps.clock);
    if (fetched.response.status !== 200) return download;
    const id = idOf(file);
    this.#downloads.set(id, download);
    fetched.response.body.once('close', () => {
      if (this.#downloads.get(id) === download) this.#downloads.delete(id);
    });
    return download;
  }
}

/** Returns the fields of a head, given those of a response with any part of the file. */
export const headFields = (headers: Fields, size: number): Fields => [
  ...headers.filter(([name]) => name !== 'accept-ranges' && !OF_MESSAGE.test(name)),
  ['accept-ranges', 'bytes'],
  ['content-range', contentRange(HEAD_RANGE, size)],
];

/** Returns the size of the file if a response starts with its head, and the origin supports ranges. */
function sizeToSlice({ extent, resolved }: FillRequest, response: OriginResponse): number | undefined {
  const { status, headers, length = 0 } = response;
  if (extent === 'head' && status === 206) {
    const range = rangeIn(response);
    return range && isHead(range) ? range.size : undefined;
  }
  if (extent || status !== 200 || length <= WHOLE_BYTES_MAX) return undefined;
  // A token for the origin may expire before a slow client needs the last slice.
  if (resolved.signed) return undefined;
  // A digest proves a copy of the whole file, but not a slice.
  if (resolved.site.verify === 'origin' && statedDigest(response)) return undefined;
  return firstOf(headers, 'accept-ranges')?.toLowerCase() === 'bytes' ? length : undefined;
}

function cutSlice(download: Download, range: ByteRange, { ticket, waiters }: Fill): Fetched {
  const { fetched } = download;
  const body = download.cut(range, waiters);
  return {
    ...fetched,
    // The purge fence must be that of the origin request.
    ticket: { ...ticket, ordinal: fetched.ticket.ordinal },
    response: asSlice({ ...fetched.response, body, length: range.end - range.start }),
  };
}

function asSlice(response: OriginResponse): OriginResponse {
  const headers = response.headers.filter(([name]) => !OF_HEAD.test(name));
  // The key names the version, so any constant is a strong validator. Without one, a slice would need a lifetime.
  if (firstOf(headers, 'etag') === undefined) headers.push(['etag', '"slice"']);
  return { ...response, status: 200, headers };
}

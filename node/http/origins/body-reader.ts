import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { bytesOf, type Piece } from '../../../protocol/core/ports/extents.ts';
import { codingOf, type Fields } from '../semantics/fields.ts';
import { type ByteRange, rangeIn } from '../semantics/ranges.ts';
import { ifRangeMatches, preferredValidator } from '../semantics/validators.ts';
import { BodyChecksum } from './body-checksum.ts';
import type { OriginResponse } from './origin.ts';
import { isVersion, rangeField, refusalOf } from './ranges.ts';

// The one reader that continues a body. Its source may fail when half of it is delivered: a peer, a parent, the disk, a
// slice, or one of several origins. The reader then takes the rest from the next source, if that has the same bytes.
//
// | the next source has                             | the reader                                                     |
// | the same hash                                   | continues                                                      |
// | the same strong validator, and the same readers | continues                                                      |
// | only the same size and coding                   | reads it from the start, and compares that with the bytes sent |
//
// A validator alone never joins shared bytes with a client's own response, because the public and the private version of
// a file may have one ETag.

/** Requests that look for a server with the version, because the servers of an origin may each have their own ETag. */
const SERVERS_MAX = 6;
/** Requests without progress after which a failure is final. */
const FAILURES_MAX = 3;
/** Pause before the next request to a failing origin if it names none, real ms. It doubles each time. */
const PAUSE_MS = 100;

/** Whether a failure passes with time. An origin may send 503 only because it still counts the response that has failed. */
const isLimit = ({ code, data }: PresageError): boolean =>
  code === 'HTTP_LIMITED' ||
  code === 'ORIGIN_BUSY' ||
  data.retryAfterMs !== undefined ||
  data.refusal === 503;

const isOriginFailing = ({ code }: PresageError): boolean =>
  code !== 'ORIGIN_CHANGED' && /^(?:ORIGIN|HTTP)_/.test(code);

/** The error of a source that has stopped sending, but can still be read. */
export const STALLED = new PresageError('CONTENT_MISSING', 'the source has stalled');

/** A response, or a stored body, with all or a part of a file. */
export interface BodyOffer<Bytes extends Piece>
  extends Pick<OriginResponse, 'status' | 'headers' | 'length' | 'receivedAt'> {
  /** Who may read it. Undefined if its validator and hash prove nothing, as after the revocation of its PoP. */
  readers(): 'all' | 'client' | undefined;
  readonly hash?: string | undefined;
  /** Yields a part of the body, by offsets within it. May throw `STALLED` if the reader `hasChoice`. */
  read(start: number, end: number, hasChoice: boolean): AsyncIterable<Bytes>;
  close?(): void;
}

export interface Sources<Bytes extends Piece> {
  /** Whether to look for another source after the failure of a body. */
  mayContinue(failure: PresageError): boolean;
  /** Returns the next source, or `undefined` if none is left. `range` has the fields that request only the missing bytes. */
  next(range: Fields, failure: PresageError): Promise<BodyOffer<Bytes> | undefined>;
  /** Waits before the next request. Returns false if its client would not wait `totalMs`. */
  pause?(ms: number, totalMs: number): Promise<boolean>;
}

/** Reads one range of one version of a file, from as many sources as it takes. */
export class BodyReader<Bytes extends Piece> {
  readonly #sources: Sources<Bytes>;
  readonly #end: number;
  /** The source whose head names the version, and the one that is being read. */
  #model: BodyOffer<Bytes>;
  #source: BodyOffer<Bytes>;
  /** The checksums of the bytes sent, in order. A comparison ends the last one. Empty if none is possible. */
  readonly #sent: BodyChecksum[];
  #at: number;

  /** `sent` allows a comparison. It has the bytes that the client has got before `range`. */
  constructor(first: BodyOffer<Bytes>, range: ByteRange, sources: Sources<Bytes>, sent?: BodyChecksum) {
    this.#model = first;
    this.#source = first;
    this.#sources = sources;
    this.#at = range.start;
    this.#end = range.end;
    this.#sent = sent ? [sent] : [];
  }

  /** Throws the failure of the last source. */
  async *read(): AsyncGenerator<Bytes> {
    let [hasChoice, failures] = [true, 0];
    try {
      for (;;) {
        const before = this.#at;
        const { start, end } = placeOf(this.#source);
        try {
          for await (const piece of this.#source.read(
            before - start,
            Math.min(end, this.#end) - start,
            hasChoice,
          )) {
            const adding = this.#sent.at(-1)?.addPiece(piece);
            if (adding) await adding;
            this.#at += piece.length;
            yield piece;
          }
          if (this.#at >= this.#end || !Number.isFinite(this.#end)) return;
          throw new PresageError('ORIGIN_UNREACHABLE', 'the body ended early');
        } catch (error) {
          const failure = coded(error, 'ORIGIN_UNREACHABLE');
          failures = this.#at > before ? 1 : failures + 1;
          if (!this.#sources.mayContinue(failure)) throw error;
          const last = failures <= FAILURES_MAX ? await this.#replace(failure) : failure;
          if (last && error !== STALLED) throw last;
          // If no replacement was found, wait for the slow source from now on.
          hasChoice = !last;
        }
      }
    } finally {
      this.#source.close?.();
    }
  }

  /** Finds a source that continues the body. Returns the last failure if there is none. */
  async #replace(cause: PresageError): Promise<PresageError | undefined> {
    const tried = { servers: 0, failures: 0, pauses: 0, pausedMs: 0 };
    for (let failure = cause; ;) {
      if (isOriginFailing(failure)) {
        const ms = Math.max(Number(failure.data.retryAfterMs ?? 0), PAUSE_MS * 2 ** tried.pauses++);
        tried.pausedMs += ms;
        if ((await this.#sources.pause?.(ms, tried.pausedMs)) === false) return failure;
      }
      const version = this.#version;
      // Make the last attempt without a range, because some origins fail any request that has one.
      const isLast = !version || tried.servers === SERVERS_MAX || tried.failures === FAILURES_MAX - 1;
      const range: Fields = isLast
        ? []
        : [rangeField({ start: this.#at, end: this.#end }), ['if-range', version.validator]];
      let offer: BodyOffer<Bytes> | undefined;
      try {
        offer = await this.#sources.next(range, failure);
        if (!offer) return failure;
        if (!this.#joins(offer)) {
          if (offer.status === 200 && this.#end === this.#model.length) offer = withLength(offer, this.#end);
          // A comparison costs the start of a body, so after another version only the last attempt gets one.
          const mayCompare = tried.servers === 0 || isLast;
          if (!(mayCompare && (await this.#beginsAlike(offer)))) throw refusalOf(offer);
        }
        this.#source.close?.();
        this.#source = offer;
        return undefined;
      } catch (error) {
        offer?.close?.();
        failure = coded(error, 'ORIGIN_UNREACHABLE');
      }
      // Try further servers only after another version. Other failures have a limit of their own.
      const isOtherVersion = offer !== undefined && this.#isOtherVersion(offer);
      if (failure.code === 'ORIGIN_CHANGED')
        tried.servers = Math.max(tried.servers + 1, version && isOtherVersion ? 0 : SERVERS_MAX);
      else if (!isLimit(failure)) tried.failures += 1;
      if (
        // A stalled source may still go on, so spare an origin that fails or has another version.
        (cause === STALLED && (isOriginFailing(failure) || isOtherVersion)) ||
        failure.code === 'CANCELLED' ||
        tried.servers > SERVERS_MAX ||
        tried.failures >= FAILURES_MAX
      )
        return failure;
    }
  }

  /** The version that is being read, if a strong validator names it. */
  get #version(): Parameters<typeof isVersion>[1] | undefined {
    const { headers, receivedAt } = this.#model;
    const validator = preferredValidator(headers) ?? '';
    const size = rangeIn(this.#model)?.size;
    const isStrong =
      size !== undefined && this.#model.readers() && ifRangeMatches(validator, headers, receivedAt);
    return isStrong ? { size, validator, coding: codingOf(headers) } : undefined;
  }

  /** A response that cannot be joined may also have the same version, or be one for other readers. */
  #isOtherVersion({ readers, headers }: BodyOffer<Bytes>): boolean {
    const model = this.#model;
    return readers() === model.readers() && preferredValidator(headers) !== preferredValidator(model.headers);
  }

  #joins(offer: BodyOffer<Bytes>): boolean {
    const [model, version, { start, end }] = [this.#model, this.#version, placeOf(offer)];
    if (start > this.#at || end <= this.#at || !model.readers()) return false;
    if (model.hash && offer.hash) return model.hash === offer.hash;
    return version !== undefined && offer.readers() === model.readers() && isVersion(offer, version);
  }

  /** Compares the start of a body with the bytes sent. The client then gets just that body, so it becomes the model. */
  async #beginsAlike(offer: BodyOffer<Bytes>): Promise<boolean> {
    const [model, parts] = [this.#model, [...this.#sent]];
    const [known, offered] = [placeOf(model), placeOf(offer)];
    const isAlike =
      offer.status === model.status &&
      codingOf(offer.headers) === codingOf(model.headers) &&
      offered.start === known.start &&
      (offered.end === known.end || model.length === undefined);
    if (parts.length === 0 || !isAlike) return false;
    let at = this.#at - known.start - parts.reduce((sum, { length }) => sum + length, 0);
    // Require equal validators for a range, not just equal bytes, because a client could join it with other ranges.
    const isRange = at > 0 || this.#end < known.end;
    if (isRange && preferredValidator(offer.headers) !== preferredValidator(model.headers)) return false;
    this.#sent.push(new BodyChecksum());
    for (const part of parts) {
      const comparison = part.comparison();
      for await (const piece of bytesOf(offer.read(at, at + part.length, false))) comparison.add(piece);
      if (!comparison.isEqual()) return false;
      at += part.length;
    }
    this.#model = offer;
    return true;
  }
}

/** Gives a body without a length the one that the client expects. Its last bytes wait until it has ended there. */
function withLength<Bytes extends Piece>(offer: BodyOffer<Bytes>, length: number): BodyOffer<Bytes> {
  if (offer.length !== undefined) return offer;
  async function* read(start: number, end: number, hasChoice: boolean): AsyncGenerator<Bytes> {
    let at = start;
    let last: Bytes | undefined;
    for await (const piece of offer.read(start, end < length ? end : length + 1, hasChoice)) {
      at += piece.length;
      if (at > length) throw new PresageError('ORIGIN_CHANGED', 'the body has become longer');
      if (at < length) yield piece;
      else last ??= piece;
    }
    if (last) yield last;
  }
  return { ...offer, length, read };
}

/** Returns the place of a body in its file. */
export const placeOf = (head: Pick<OriginResponse, 'status' | 'headers' | 'length'>): ByteRange =>
  rangeIn(head) ?? { start: 0, end: head.length ?? Number.POSITIVE_INFINITY };

/**
 * Returns the `read` of a `BodyOffer` for a body that can be read only once, and so only forward. `arrives` may limit the
 * wait of a reader that has a choice.
 */
export function forwardOnly<Bytes extends Piece>(
  body: AsyncIterable<Bytes>,
  length: number | undefined,
  arrives?: (next: Promise<unknown>) => Promise<unknown>,
): BodyOffer<Bytes>['read'] {
  const pieces = body[Symbol.asyncIterator]();
  /** The piece that starts at `at`. */
  let next: Promise<IteratorResult<Bytes>> | undefined;
  let at = 0;
  return async function* (start, end, hasChoice) {
    for (let wanted = start; wanted < end;) {
      next ??= pieces.next();
      if (hasChoice && arrives && !(await arrives(next))) throw STALLED;
      const result = await next;
      if (result.done) return;
      const { value } = result;
      const [from, to] = [Math.min(value.length, wanted - at), Math.min(value.length, end - at)];
      if (to === value.length) [next, at] = [undefined, at + to];
      // Read the body to its end, or its connection could not be reused.
      if (at === length) await pieces.next().catch(() => undefined);
      wanted += to - from;
      if (from < to) yield to - from === value.length ? value : (value.subarray(from, to) as Bytes);
    }
  };
}

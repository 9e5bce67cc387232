import { CHUNK_BYTES } from '../core/ports/blobs.ts';

/**
 * Bytes that a source sends in its first round trip. After a pause, TCP starts again with ten segments (RFC 6928). The
 * connections between PoPs keep their window, which they open with 512 KiB when they connect.
 */
export const FIRST_WINDOW_BYTES = { origin: 14_480, peer: 512 * 1024 } as const;
/** Time that a PoP needs to read and sign a replica, and the other one to check it, ms. */
const PEER_WORK_MS = 3;
/** Round trips before the first chunk begins to arrive from a transfer port: the handshakes and the request. */
const TRANSFER_ROUND_TRIPS = 3;
/** Round trip that no client notices, ms. Below it, measurements differ by noise, so the origin is always spared. */
export const NEAR_MS = 10;
/** Share of the origin's time that a client may wait longer, if that can spare the origin a request. */
const EXTRA_WAIT_SHARE = 0.1;

/** Another PoP or an origin, as a PoP sees it. Times are ms. */
export interface FetchSource {
  readonly kind: 'origin' | 'peer';
  /** Time from a request to the first byte of the response. */
  readonly firstByteMs: number;
  readonly roundTripMs: number;
  /** Time that each byte takes at the full rate of the path. */
  readonly byteMs: number;
  /** Bytes of the first round trip, if the state of the connection is known. */
  readonly window?: number;
  /** Price of a MiB, for traffic that costs money; see `Site.originPrice`. */
  readonly price?: number;
}

export const peerSource = (roundTripMs: number, byteMs: number): FetchSource => ({
  kind: 'peer',
  firstByteMs: roundTripMs + PEER_WORK_MS,
  roundTripMs,
  byteMs,
});

export const isNear = ({ roundTripMs }: FetchSource): boolean => roundTripMs <= NEAR_MS;

/** Returns the time from the first byte of a body to its last one, ms. The window doubles until it fills the path. */
export function transferMs(source: Omit<FetchSource, 'firstByteMs'>, size: number): number {
  const { kind, roundTripMs, byteMs, window: first = FIRST_WINDOW_BYTES[kind] } = source;
  let ms = 0;
  let left = size;
  for (let window = first; window < left && window * byteMs < roundTripMs; window *= 2) {
    ms += roundTripMs;
    left -= window;
  }
  return ms + left * byteMs;
}

/**
 * Returns the expected time of a miss until its last byte, ms. A peer's first reply holds at most one chunk. More takes
 * further requests at its transfer port, whose connections are used too rarely to stay warm.
 */
export function fetchMs(source: FetchSource, size: number): number {
  if (source.kind === 'origin' || size <= CHUNK_BYTES) return source.firstByteMs + transferMs(source, size);
  const requestsMs = TRANSFER_ROUND_TRIPS * source.roundTripMs;
  return source.firstByteMs + requestsMs + transferMs({ ...source, kind: 'origin' }, size);
}

/** Returns the price of `size` bytes from a source, ms. */
export const priceOf = ({ price = 0 }: FetchSource, size: number): number => (price * size) / 2 ** 20;

/** Returns the time of a miss plus the price of its bytes, ms. */
export const costMs = (source: FetchSource, size: number): number =>
  fetchMs(source, size) + priceOf(source, size);

/** Returns how much longer than for the origin a client may wait to spare it, ms. */
const allowanceMs = (origin: FetchSource, size: number): number =>
  EXTRA_WAIT_SHARE * fetchMs(origin, size) + priceOf(origin, size);

/** Returns the source of a miss, given the nearest PoP that stores the response. */
export function sourceOfMiss(
  holder: FetchSource | undefined,
  origin: FetchSource,
  size: number,
): FetchSource {
  if (!holder) return origin;
  const delayMs = fetchMs(holder, size) - fetchMs(origin, size);
  return isNear(holder) || delayMs <= allowanceMs(origin, size) ? holder : origin;
}

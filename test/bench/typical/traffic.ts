import { randomBytes } from 'node:crypto';

export const HOST = 'one.example';
export const KB = 1024;
/** Size of the largest object, KB. */
export const LARGEST_KB = 200;

/** A folder of the origin. */
export interface Folder {
  sizeOf(id: number): number;
  /** The header lines that decide on caching. */
  readonly caching: string;
  /** Number of objects that are requested once before the measurement. */
  readonly stored: number;
  /** Returns the id of the next request. */
  draw(): number;
}

export interface Case {
  readonly folder: keyof typeof FOLDERS;
  /** `handshake` is HTTP/1.1 with a new connection for each request, and `plain` is HTTP/1.1 without TLS. */
  readonly protocol: 'http/1.1' | 'h2' | 'handshake' | 'plain';
  /** Requests in one round. */
  readonly requests: number;
  /** The status with which the origin answers each request, if it is asked. */
  readonly origin?: 200 | 304;
}

export interface Request {
  readonly path: string;
  readonly size: number;
  readonly referer: string;
  readonly cookie: string;
}

/** Draws ids with the popularity of web objects: Zipf's law with exponent 0.8. */
function zipf(count: number): () => number {
  let total = 0;
  const sums = Float64Array.from({ length: count }, (_, rank) => (total += (rank + 1) ** -0.8));
  return () => {
    const drawn = Math.random() * total;
    let [low, high] = [0, count - 1];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (sums[middle]! < drawn) low = middle + 1;
      else high = middle;
    }
    return low;
  };
}

export function inTurn(count = Number.POSITIVE_INFINITY): () => number {
  let next = 0;
  return () => next++ % count;
}

/** Sizes from 1 KB to `maxKb`, even on a logarithmic scale and independent of popularity. */
const upTo = (maxKb: number) => (id: number) =>
  Math.round(KB * maxKb ** (((id + 1) * 0.618033988749895) % 1));
const tenKb = () => 10 * KB;
const FRESH = 'Cache-Control: public, max-age=86400\r\n';
/** Neither cache stores a plain max-age=0. One header each makes them store the response and always revalidate it. */
const EXPIRED =
  'X-Accel-Expires: @1\r\nCDN-Cache-Control: max-age=0, stale-if-error=60\r\nCache-Control: public, max-age=0, must-revalidate\r\n';

export const FOLDERS = {
  hot: { sizeOf: upTo(50), caching: FRESH, stored: 1_000, draw: zipf(1_000) },
  catalogue: { sizeOf: upTo(LARGEST_KB), caching: FRESH, stored: 20_000, draw: zipf(20_000) },
  private: { sizeOf: tenKb, caching: 'Cache-Control: private, no-store\r\n', stored: 0, draw: inTurn(500) },
  new: { sizeOf: tenKb, caching: FRESH, stored: 0, draw: inTurn() },
  expired: { sizeOf: tenKb, caching: EXPIRED, stored: 2_000, draw: inTurn(2_000) },
} satisfies Record<string, Folder>;

export const CASES = {
  hits: { folder: 'hot', protocol: 'http/1.1', requests: 30_000 },
  http2: { folder: 'hot', protocol: 'h2', requests: 40_000 },
  catalogue: { folder: 'catalogue', protocol: 'http/1.1', requests: 12_000 },
  uncacheable: { folder: 'private', protocol: 'http/1.1', requests: 10_000, origin: 200 },
  misses: { folder: 'new', protocol: 'http/1.1', requests: 6_000, origin: 200 },
  revalidations: { folder: 'expired', protocol: 'http/1.1', requests: 10_000, origin: 304 },
  handshakes: { folder: 'hot', protocol: 'handshake', requests: 1_200 },
} satisfies Record<string, Case>;

let serial = 0;

/** No two requests have the same headers. */
export function requestFor(folder: Case['folder'], id: number): Request {
  serial += 1;
  return {
    path: `/${folder}/${id}/picture-9f86d081.webp`,
    size: FOLDERS[folder].sizeOf(id),
    referer: `https://${HOST}/articles/${serial % 9973}`,
    cookie: `seen=${1_700_000_000_000 + serial}`,
  };
}

/** The headers that stay the same on a connection. The last one is the start of the cookie. */
export const browserHeaders = (network: number): (readonly [name: string, value: string])[] => [
  ['sec-ch-ua-platform', '"Windows"'],
  [
    'user-agent',
    `Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/${130 + (network % 12)}.0.0.0 Safari/537.36`,
  ],
  ['sec-ch-ua', '"Chromium";v="140", "Not=A?Brand";v="24", "Google Chrome";v="140"'],
  ['sec-ch-ua-mobile', '?0'],
  ['accept', 'image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8'],
  ['sec-fetch-site', 'same-origin'],
  ['sec-fetch-mode', 'no-cors'],
  ['sec-fetch-dest', 'image'],
  ['accept-encoding', 'gzip, deflate, br, zstd'],
  ['accept-language', ['en-US,en;q=0.9', 'de-DE,de;q=0.9,en;q=0.8', 'fr-FR,fr;q=0.9'][network % 3]!],
  ['cookie', `visitor=${randomBytes(40).toString('hex')}`],
];

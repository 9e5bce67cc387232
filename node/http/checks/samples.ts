import { createHash, hash } from 'node:crypto';
import type { CheckSample } from '../../../protocol/admin/checks/noise.ts';
import { type Traits, traitsOf } from '../../../protocol/admin/checks/traits.ts';
import { fingerprintOf, type Observed } from '../../../protocol/core/fingerprint.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { pairOf } from '../../../protocol/sites/conditions.ts';
import type { EdgeRequest } from '../admission/request.ts';
import { type BodySource, readThrough } from '../cache/reply.ts';
import { type Body, decompressed } from '../formats/text.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import { codingOf } from '../semantics/fields.ts';
import { asWhole, type ResponseHead } from '../semantics/variants.ts';

/** Maximum size of a body that is held in memory for a comparison, before and after decoding, bytes. */
export const BODY_BYTES_MAX = 1024 * 1024;
/** Maximum size of a body that is hashed while it passes, bytes. */
export const HASHED_BYTES_MAX = 8 * BODY_BYTES_MAX;

/** Takes in one body. It keeps only the hash of one above `keptBytes`, and nothing above `HASHED_BYTES_MAX`. */
export class Recording {
  length = 0;
  /** These two are set once the whole body has passed. */
  hash: string | undefined;
  bytes: Buffer | undefined;
  readonly #keptBytes: number;

  constructor(keptBytes = BODY_BYTES_MAX) {
    this.#keptBytes = keptBytes;
  }

  /** Reads a body for which no client waits. Throws if it fails. */
  static async of(body: Body, limit = HASHED_BYTES_MAX): Promise<Recording> {
    const recording = new Recording();
    for await (const _ of recording.#through(body)) if (recording.length > limit) break;
    return recording;
  }

  /** Returns a body with the same bytes, which is recorded if its client reads all of it. */
  tap(body: BodySource): BodySource {
    const { whole, size = whole?.length } = body;
    if ((size ?? 0) > HASHED_BYTES_MAX) return body;
    if (!whole)
      return readThrough(body, (start, end) =>
        !start && (end ?? size) === size
          ? this.#through(bytesOf(body.read(start, end)))
          : body.read(start, end),
      );
    this.length = whole.length;
    this.#end(hash('sha256', whole, 'base64'), [whole]);
    return body;
  }

  async *#through(body: Body): AsyncGenerator<Uint8Array> {
    const sum = createHash('sha256');
    const pieces: Uint8Array[] = [];
    this.length = 0;
    for await (const piece of body) {
      this.length += piece.length;
      if (this.length <= HASHED_BYTES_MAX) sum.update(piece);
      // Copy the piece, because the source may reuse its buffer.
      if (this.length <= this.#keptBytes) pieces.push(Buffer.from(piece));
      else pieces.length = 0;
      yield piece;
    }
    this.#end(sum.digest('base64'), pieces);
  }

  #end(sum: string, pieces: readonly Uint8Array[]): void {
    if (this.length <= HASHED_BYTES_MAX) this.hash = sum;
    if (this.length <= this.#keptBytes) this.bytes = Buffer.concat(pieces);
  }
}

/** Returns `undefined` if the coding is unknown or corrupt, or the body too large. Its validator then stands for it. */
async function decoded(
  { headers }: ResponseHead,
  body: Recording | undefined,
): Promise<Recording | undefined> {
  const coding = codingOf(headers);
  if (coding === 'identity') return body;
  try {
    return body?.bytes && (await Recording.of(decompressed([body.bytes], coding)));
  } catch {
    return undefined;
  }
}

/** Whether the origin refuses a client. */
export const isRefusal = (status: number): boolean => status === 401 || status === 403;

/** Prepares a response for comparisons. A redirect gets the `removed` parameters back, so they do not count. Never rejects. */
export async function sampleOf(
  head: Observed,
  policy: CachePolicy,
  body: Recording | undefined,
  removed: readonly string[] = [],
): Promise<CheckSample> {
  const { status, length } = head;
  const isWhole = asWhole(head).status === status;
  const isRedirect = isWhole && status >= 300 && status < 400;
  const plain = isWhole && !isRedirect ? await decoded(head, body) : undefined;
  const headers = head.headers
    .filter(([name]) => !policy.omit.includes(name))
    .map(([name, value]) => [name, name === 'location' ? without(removed, value) : value] as const);
  return {
    fingerprint: fingerprintOf({ status, headers, length }, isRedirect ? '' : plain?.hash),
    // Many origins leave the lifetime out of a 304.
    isShareable: !policy.refusal || (status === 304 && policy.refusal === 'freshness'),
    text: plain?.bytes?.toString('latin1') ?? '',
  };
}

const without = (parameters: readonly string[], url: string): string =>
  url
    .split(/[?&]/)
    .filter((part) => !parameters.includes(part))
    .join('&');

/** Returns the traits of a request that do not select a response with these names in Vary. */
export function traitsOfRequest(request: EdgeRequest, names: readonly string[]): Traits {
  const { removedCookies, removedParameters, allCookies, lines } = request;
  const removed = new Set(removedCookies);
  const isUnkeyed = (pair: string) =>
    pair.trim() !== '' && (!names.includes('cookie') || removed.has(pairOf(pair)[0]));
  return traitsOf({
    cookies: allCookies.split(';').filter(isUnkeyed),
    parameters: removedParameters,
    header: (name) => (names.includes(name) ? undefined : lines(name)[0]),
  });
}

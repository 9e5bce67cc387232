import { Readable } from 'node:stream';
import type { Fields } from '../semantics/fields.ts';
import type { OriginResponse } from './origin.ts';

/** Maximum size of a body that this PoP reads for itself, such as a token or an error, bytes. */
const SHORT_BYTES_MAX = 64 * 1024;

/** Releases the connection of a response. A short body is read, so that the connection stays usable. */
export function discard({ body, length }: OriginResponse): void {
  if (length !== undefined && length <= SHORT_BYTES_MAX) body.resume();
  else body.destroy();
}

/** Returns the start of a body, or as much of it as has arrived before an error. */
export async function startOf(
  body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  bytes: number,
): Promise<Buffer> {
  const pieces: Uint8Array[] = [];
  let length = 0;
  try {
    for await (const piece of body) {
      pieces.push(piece);
      length += piece.length;
      if (length >= bytes) break;
    }
  } catch {
    // The caller rejects a body that it cannot use.
  }
  return Buffer.concat(pieces);
}

export const shortText = async ({ body }: OriginResponse): Promise<string> =>
  (await startOf(body, SHORT_BYTES_MAX)).toString();

/** Returns a response that this PoP makes in place of the origin's. `now` is real Unix ms. */
export function ownResponse(
  status: number,
  fields: Fields,
  text: string | Buffer,
  now: number,
): OriginResponse {
  const bytes = Buffer.from(text);
  return {
    status,
    headers: [...fields, ['content-length', String(bytes.length)]],
    body: Readable.from([bytes], { objectMode: false }),
    trailers: () => [],
    length: bytes.length,
    framed: true,
    requestedAt: now,
    receivedAt: now,
  };
}

import { PresageError } from '../../../protocol/core/errors.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { type Content, type Reply, readThrough } from '../cache/reply.ts';
import { TEXT_BYTES_MAX } from '../formats/text.ts';
import type { Signal } from '../messages/cancellation.ts';

/**
 * Lets a scan follow a response that is only passed on, and so can be read only once. Its client never waits for the scan,
 * and `stop` frees what is kept. `ended` must abort when the response has ended.
 */
export function followed(reply: Reply, ended: Signal): { reply: Reply; content: Content; stop(): void } {
  const { body, fields: headers } = reply;
  const { whole } = body;
  if (whole) return { reply, content: { headers, read: () => [whole] }, stop: () => undefined };
  const pieces: Uint8Array[] = [];
  let [room, isComplete] = [TEXT_BYTES_MAX, false];
  let wake: (() => void) | undefined;
  ended.addEventListener('abort', () => wake?.());
  async function* forClient(): AsyncGenerator<Uint8Array> {
    for await (const piece of bytesOf(body.read())) {
      if (room > 0) pieces.push(piece);
      room -= piece.length;
      wake?.();
      yield piece;
    }
    isComplete = true;
    wake?.();
  }
  async function* forScan(): AsyncGenerator<Uint8Array> {
    while (pieces.length > 0 || !isComplete) {
      if (pieces.length > 0) yield* pieces.splice(0);
      else if (ended.aborted) throw new PresageError('CANCELLED');
      else
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
    }
  }
  return {
    reply: { ...reply, body: readThrough(body, forClient) },
    content: { headers, read: forScan },
    stop() {
      [room, pieces.length] = [0, 0];
    },
  };
}

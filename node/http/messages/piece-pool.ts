import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { leftGarbage } from '../../platform/garbage.ts';

/** Smaller pieces cost little to allocate, bytes. */
const POOLED_BYTES_MIN = 8 * 1024;
/** Maximum memory of the buffers that wait for their next use. */
const IDLE_BYTES_MAX = 16 * 1024 * 1024;

/** Idle buffers by the binary logarithm of their size. Each thread has its own. */
const idle: ArrayBufferLike[][] = [];
let idleBytes = 0;
/** The bytes of each buffer in use that have not come back. */
const missing = new WeakMap<ArrayBufferLike, number>();

const rankOf = (length: number): number => 32 - Math.clz32(length - 1);

/**
 * Joins bytes in a buffer that `recycle` can take back. New buffers count as external memory, so a download would cause
 * a full garbage collection every few dozen megabytes.
 */
export function pooledCopy(parts: readonly Buffer[]): Buffer {
  const length = totalLength(parts);
  if (length < POOLED_BYTES_MIN || length > PIECE_BYTES) return Buffer.concat(parts, length);
  const rank = rankOf(length);
  const used = idle[rank]?.pop();
  if (!used) leftGarbage(2 ** rank);
  const memory = used ?? Buffer.allocUnsafeSlow(2 ** rank).buffer;
  idleBytes -= used?.byteLength ?? 0;
  missing.set(memory, length);
  return filled(Buffer.from(memory, 0, length), parts);
}

/** Joins bytes in a buffer of their own. A cache would have to copy them out of Node's pool, or keep all of that. */
export const ownCopy = (parts: readonly Buffer[]): Buffer =>
  filled(Buffer.allocUnsafeSlow(totalLength(parts)), parts);

function filled(piece: Buffer, parts: readonly Buffer[]): Buffer {
  let at = 0;
  for (const part of parts) at += part.copy(piece, at);
  return piece;
}

/**
 * Reports that nothing reads a piece any more. Its buffer is used again once that holds for all parts into which it was
 * cut. No piece has to come back, but none may come back twice.
 */
export function recycle({ buffer, length }: Uint8Array): void {
  const left = (missing.get(buffer) ?? 0) - length;
  if (left < 0 || length === 0) return;
  missing.set(buffer, left);
  if (left > 0 || idleBytes >= IDLE_BYTES_MAX) return;
  const rank = rankOf(buffer.byteLength);
  idle[rank] ??= [];
  idle[rank].push(buffer);
  idleBytes += buffer.byteLength;
}

import { CHUNK_BYTES } from '../../protocol/core/ports/blobs.ts';
import { totalLength } from '../../protocol/core/total-length.ts';
import { leftGarbage } from './garbage.ts';

// Buffers for the pieces of bodies. New ones count as external memory, so a download would cause a full garbage collection
// every few dozen megabytes. Threads share no buffer: one that is sent to another thread is gone from this one, so no two
// threads can use it at the same time.

/** Smaller pieces cost little to allocate, bytes. */
const POOLED_BYTES_MIN = 8 * 1024;
/** Maximum memory of the buffers that wait for their next use. */
const IDLE_BYTES_MAX = 32 * 1024 * 1024;
/** Time without any use after which they are freed, real ms. */
const QUIET_MS = 10_000;

/** Idle buffers by the binary logarithm of their size. Each thread has its own. */
const idle: ArrayBuffer[][] = [];
let idleBytes = 0;
let wasUsed = false;
let quiet: NodeJS.Timeout | undefined;
/** The bytes of each buffer in use that have not come back. */
const missing = new WeakMap<ArrayBufferLike, number>();

const rankOf = (length: number): number => 32 - Math.clz32(length - 1);

/** Returns a piece with old data, in a buffer of its own that `recycle` can take back. */
export function pooled(length: number): Buffer<ArrayBuffer> {
  if (length < POOLED_BYTES_MIN || length > CHUNK_BYTES) return Buffer.allocUnsafeSlow(length);
  const size = 2 ** rankOf(length);
  const used = takeIdle(size);
  if (!used) leftGarbage(size);
  return adopt(used ?? Buffer.allocUnsafeSlow(size).buffer, length);
}

/** Removes an idle buffer of this size from the pool, if it has one. */
export function takeIdle(size: number): ArrayBuffer | undefined {
  const buffer = idle[rankOf(size)]?.pop();
  idleBytes -= buffer?.byteLength ?? 0;
  return buffer;
}

/** Returns the piece at the start of a buffer that nothing else uses, such as one from another thread. */
export function adopt(buffer: ArrayBuffer, length: number): Buffer<ArrayBuffer> {
  const size = buffer.byteLength;
  if (size >= POOLED_BYTES_MIN && size <= CHUNK_BYTES && size === 2 ** rankOf(size))
    missing.set(buffer, length);
  return Buffer.from(buffer, 0, length);
}

/** Joins bytes in a buffer that `recycle` can take back. */
export const pooledCopy = (parts: readonly Uint8Array[]): Buffer<ArrayBuffer> =>
  filled(pooled(totalLength(parts)), parts);

/** Joins bytes in a buffer of their own. A cache would have to copy them out of Node's pool, or keep all of that. */
export const ownCopy = (parts: readonly Uint8Array[]): Buffer =>
  filled(Buffer.allocUnsafeSlow(totalLength(parts)), parts);

function filled(piece: Buffer<ArrayBuffer>, parts: readonly Uint8Array[]): Buffer<ArrayBuffer> {
  let at = 0;
  for (const part of parts) {
    piece.set(part, at);
    at += part.length;
  }
  return piece;
}

/** Adds a user of a piece, which must `recycle` it too. */
export function retain({ buffer, length }: Uint8Array): void {
  const used = missing.get(buffer);
  if (used) missing.set(buffer, used + length);
}

/** Returns a piece in a buffer that may be sent to another thread: its own if nothing else uses that, or else a copy. */
export function movable(piece: Uint8Array): Buffer<ArrayBuffer> {
  const { buffer, byteOffset, length } = piece;
  if (byteOffset === 0 && missing.get(buffer) === length)
    return Buffer.from(buffer as ArrayBuffer, 0, length);
  const copy = pooledCopy([piece]);
  recycle(piece);
  return copy;
}

/**
 * Reports that nothing reads a piece any more. Its buffer is used again once that holds for all parts into which it was
 * cut. No piece has to come back, but none may come back twice.
 */
export function recycle({ buffer, length }: Uint8Array): void {
  const left = (missing.get(buffer) ?? 0) - length;
  if (left < 0 || length === 0) return;
  missing.set(buffer, left);
  if (left > 0) return;
  // Make room at the cost of the size that takes the most. Otherwise, sizes that are no longer needed could fill the pool.
  while (idleBytes + buffer.byteLength > IDLE_BYTES_MAX) {
    const bytes = Array.from(idle, (buffers = [], rank) => buffers.length * 2 ** rank);
    takeIdle(2 ** bytes.indexOf(Math.max(...bytes)));
  }
  const rank = rankOf(buffer.byteLength);
  idle[rank] ??= [];
  idle[rank].push(buffer as ArrayBuffer);
  idleBytes += buffer.byteLength;
  wasUsed = true;
  quiet ??= setTimeout(freeIfQuiet, QUIET_MS).unref();
}

function freeIfQuiet(): void {
  quiet = wasUsed ? quiet?.refresh() : undefined;
  wasUsed = false;
  if (!quiet) freeIdle();
}

/** Frees the idle buffers of this thread. */
export function freeIdle(): void {
  // Detach the buffers, because a quiet thread may not collect its garbage for hours.
  for (const buffer of idle.splice(0).flat()) buffer.transfer(0);
  idleBytes = 0;
}

// Long writes cost a fifth less processor time for each byte. But Node keeps the buffer of the longest write for as long as
// a TLS connection is open, and a slow client occupies a buffer on any connection. So only some fast connections get them.
import type { Writable } from 'node:stream';

/** Bytes of a body in one write. Both fill whole TLS records. */
export const WRITE_BYTES = { short: 64 * 1024, long: 256 * 1024 };
/** The rest of a body that gets no write of its own, bytes. */
export const REST_BYTES = 2 * 1024;
/** What a write may have beside those bytes: such a rest, and a head. */
export const EXTRA_BYTES = 2 * REST_BYTES;
/** A connection is fast once it has taken this many bytes within this time, real ms. */
const FAST = { bytes: 1024 * 1024, ms: 500 };
/** Maximum number of a thread's connections with long writes. */
export const LONG_WRITERS_MAX = 64;

/** The socket's own `bytesWritten` throws while Node takes a write from its queue, so its handle is asked. */
export type CountingSocket = Writable & { readonly _handle?: { readonly bytesWritten: number } | null };

const longWriters = new Set<CountingSocket>();
/** The start of each connection's current measurement. */
const marks = new WeakMap<CountingSocket, { readonly at: number; readonly bytes: number }>();

/** Returns how many bytes of a large body the next write to a connection may have. The number never falls. */
export function writeBytesOf(socket: CountingSocket): number {
  if (longWriters.has(socket)) return WRITE_BYTES.long;
  if (longWriters.size >= LONG_WRITERS_MAX || socket.destroyed || !isFast(socket)) return WRITE_BYTES.short;
  longWriters.add(socket);
  socket.once('close', () => longWriters.delete(socket));
  return WRITE_BYTES.long;
}

function isFast(socket: CountingSocket): boolean {
  const now = { at: performance.now(), bytes: socket._handle?.bytesWritten ?? 0 };
  const mark = marks.get(socket);
  if (mark && now.at - mark.at <= FAST.ms) return now.bytes - mark.bytes >= FAST.bytes;
  marks.set(socket, now);
  return false;
}

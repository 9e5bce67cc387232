import type { Server } from 'node:net';
import { libcFunction } from './libc.ts';

const IPPROTO_TCP = 6;
const TCP_NOTSENT_LOWAT = 25;
/** Bytes in flight do not count, so this does not limit the throughput of a long path. */
const UNSENT_BYTES_MAX = 128 * 1024;

/**
 * Limits the unsent bytes in the kernel for the future connections of a listening TCP server. By default, Linux accepts
 * 4 MiB for a client that reads nothing, and all of them would be fetched for a viewer who is about to leave.
 *
 * Node does not expose the option, so this calls the C library. It does nothing where that is impossible.
 */
export async function limitUnsentBytes(server: Server): Promise<void> {
  const setsockopt = await libcFunction('int setsockopt(int, int, int, const void *, unsigned int)');
  const fd: unknown = Reflect.get(server, '_handle')?.fd;
  const value = Int32Array.of(UNSENT_BYTES_MAX);
  if (typeof fd === 'number') setsockopt?.(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, value, value.byteLength);
}

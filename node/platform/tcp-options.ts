import type { Server, Socket } from 'node:net';
import { libcFunction } from './libc.ts';

/** Node does not expose these options, so this calls the C library. It does nothing where that is impossible. */

const IPPROTO_TCP = 6;
const TCP_CONGESTION = 13;
const TCP_NOTSENT_LOWAT = 25;
/** Bytes in flight do not count, so this does not limit the throughput of a long path. */
const UNSENT_BYTES_MAX = 128 * 1024;

let setsockopt: ReturnType<typeof libcFunction> | undefined;

async function setOption(owner: Server | Socket, option: number, value: ArrayBufferView): Promise<boolean> {
  setsockopt ??= libcFunction('int setsockopt(int, int, int, const void *, unsigned int)');
  const set = await setsockopt;
  // Not before the `await`: a closed socket's number may belong to another one by now.
  const fd: unknown = Reflect.get(owner, '_handle')?.fd;
  return typeof fd === 'number' && set?.(fd, IPPROTO_TCP, option, value, value.byteLength) === 0;
}

/**
 * Limits the unsent bytes in the kernel for a connection, or for the future ones of a TCP server. By default, Linux accepts
 * 4 MiB for a client that reads nothing, and all of them would be fetched for a viewer who is about to leave.
 */
export async function limitUnsentBytes(owner: Server | Socket, bytes = UNSENT_BYTES_MAX): Promise<void> {
  await setOption(owner, TCP_NOTSENT_LOWAT, Int32Array.of(bytes));
}

/**
 * Lets a connection to another PoP keep its speed during pauses, by choosing BBR. With other congestion controls, Linux
 * returns to slow start after a fraction of a second, and 100 KB take three round trips. Returns whether it could.
 */
export const keepWarm = (socket: Socket): Promise<boolean> =>
  setOption(socket, TCP_CONGESTION, Buffer.from('bbr'));

import { Writable } from 'node:stream';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { LONG_WRITERS_MAX, WRITE_BYTES, writeBytesOf } from '../../../node/http/messages/write-lengths.ts';

const open: Writable[] = [];

beforeEach(() => void vi.useFakeTimers({ toFake: ['performance'] }));
afterEach(() => {
  for (const socket of open.splice(0)) socket.emit('close');
  vi.useRealTimers();
});

/** Returns the length of the writes to a new connection after 4 MiB. */
function lengthAt(msPerWrite: number) {
  const socket = Object.assign(new Writable(), { _handle: { bytesWritten: 0 } });
  open.push(socket);
  while (socket._handle.bytesWritten < 4 << 20) {
    socket._handle.bytesWritten += writeBytesOf(socket);
    vi.advanceTimersByTime(msPerWrite);
  }
  return writeBytesOf(socket);
}

it('gives long writes to a fast connection, and not to a slow one', () => {
  expect([lengthAt(10), lengthAt(100)]).toEqual([WRITE_BYTES.long, WRITE_BYTES.short]);
});

it('limits the connections with long writes, until one closes', () => {
  for (let count = 0; count < LONG_WRITERS_MAX; count++) lengthAt(1);
  expect(lengthAt(1)).toBe(WRITE_BYTES.short);
  open[0]?.emit('close');
  expect(lengthAt(1)).toBe(WRITE_BYTES.long);
});

import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { Writable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { describe, expect, it } from 'vitest';
import { keepWritesShort } from '../../../node/http/listeners/short-writes.ts';

function connection(failsAt = Number.POSITIVE_INFINITY) {
  const writes: Buffer[] = [];
  const take = (bytes: Buffer, done: (error: Error | null) => void) =>
    setImmediate(done, writes.push(bytes) === failsAt ? new Error('reset') : null);
  const socket = new Writable({
    write: (bytes, _encoding, done) => take(bytes, done),
    writev: (pieces, done) => take(Buffer.concat(pieces.map(({ chunk }) => chunk)), done),
  });
  keepWritesShort(socket as Socket);
  return { socket, writes };
}

describe('Short writes', () => {
  it('keep all bytes in order, and still join small pieces', async () => {
    const { socket, writes } = connection();
    const pieces = [200_000, 10, 100_000, 10, 20].map((length) => randomBytes(length));
    for (const piece of pieces) socket.write(piece);
    await finished(socket.end());
    expect(Buffer.concat(writes).equals(Buffer.concat(pieces))).toBe(true);
    expect(Math.max(...writes.map(({ length }) => length))).toBeLessThan(70_000);
    expect(writes.at(-1)).toHaveLength(30);
  });

  it('stop at an error', async () => {
    const { socket, writes } = connection(2);
    await expect(finished(socket.end(Buffer.alloc(1_000_000)))).rejects.toThrow('reset');
    expect(writes).toHaveLength(2);
  });
});

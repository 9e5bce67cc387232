import { randomBytes } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { expect, it, onTestFinished, vi } from 'vitest';
import { ThreadBodyLinks } from '../../../node/http/transfer/body-links.ts';
import type { TransferCertificate } from '../../../node/http/transfer/certificate.ts';
import { LinkEnds } from '../../../node/http/transfer/link-ends.ts';
import { FrameReader } from '../../../node/http/transfer/link-frames.ts';
import type { ServedTransfer } from '../../../node/http/transfer/served-connection.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';

const [CHILD, LINK] = ['child' as PopId, 7];

/** Sends a chunk for each of three responses, over a link on which each write takes `writeMs`. Returns the frames. */
async function framesAt(writeMs: number) {
  let now = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now);
  const links = new ThreadBodyLinks({} as Metrics);
  const port = links.attach();
  onTestFinished(() => {
    clock.mockRestore();
    links.detach();
  });
  const bodies = [0, 1, 2].map(() => randomBytes(CHUNK_BYTES));
  const allQueued = Promise.withResolvers<void>();
  const ends = new LinkEnds(port, {} as TransferCertificate, () => undefined);
  let queued = 0;
  port.on('message', () => ++queued === bodies.length && allQueued.resolve());
  const written: Buffer[] = [];
  const socket = Object.assign(new EventEmitter(), {
    write: (bytes: Uint8Array) => written.push(Buffer.from(bytes)),
  });
  const write = async (bytes: Uint8Array) => {
    await allQueued.promise;
    now += writeMs;
    socket.write(bytes);
  };
  ends.serve(CHILD, LINK, { socket, write } as unknown as ServedTransfer);
  await expect.poll(() => links.senderOf(CHILD, LINK, 0)).toBeDefined();
  await Promise.all(bodies.map((body, id) => links.senderOf(CHILD, LINK, id)?.piece(body, false)));

  const frames: { id: number; bytes: Buffer }[] = [];
  new FrameReader({
    accepted: () => undefined,
    isFull: () => false,
    received: (id, _, bytes) => frames.push({ id, bytes }),
  }).push(Buffer.concat(written));
  for (const [id, body] of bodies.entries()) {
    const own = frames.filter((frame) => frame.id === id);
    expect(Buffer.concat(own.map(({ bytes }) => bytes)).equals(body)).toBe(true);
  }
  return frames.map(({ id, bytes }) => [id, bytes.length]);
}

it('sends whole chunks on a fast body link', async () => {
  expect(await framesAt(1)).toEqual([0, 1, 2].map((id) => [id, CHUNK_BYTES]));
});

it('lets the responses on a slow body link take short turns', async () => {
  expect((await framesAt(2_000)).slice(0, 3)).toEqual([
    [0, CHUNK_BYTES],
    [1, PIECE_BYTES],
    [2, PIECE_BYTES],
  ]);
});

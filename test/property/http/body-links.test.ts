import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { Gatherer } from '../../../node/http/messages/gatherer.ts';
import { ACCEPTANCE, FrameReader, frameHeader } from '../../../node/http/transfer/link-frames.ts';
import { compress } from '../../../node/platform/compression.ts';
import { systemIo } from '../../../node/platform/io.ts';
import { recycle } from '../../../node/platform/piece-pool.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';

const PATTERN = Buffer.from(Array.from({ length: 3 * CHUNK_BYTES }, (_, at) => (at % 251) ^ (at >> 12)));
const lengths = fc.oneof(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 1, max: 300_000 }));

it('A gatherer passes on all bytes in order, and only to a reader that waits', () => {
  vi.useFakeTimers();
  const steps = fc.array(fc.oneof(lengths, fc.constant('pause'), fc.constant('read')), { maxLength: 40 });
  fc.assert(
    fc.property(steps, (played) => {
      let [added, taken, isWaiting, isEnding] = [0, 0, true, false];
      const gatherer = new Gatherer(PATTERN.length, systemIo, {
        isWaiting: () => isWaiting,
        take(piece) {
          expect(isWaiting || isEnding).toBe(true);
          expect(piece.equals(PATTERN.subarray(taken, taken + piece.length))).toBe(true);
          expect((taken % CHUNK_BYTES) + piece.length).toBeLessThanOrEqual(CHUNK_BYTES);
          expect(piece.buffer.byteLength).toBeLessThanOrEqual(4 * piece.length);
          taken += piece.length;
          isWaiting = false;
          recycle(piece.fill(0));
        },
      });
      for (const step of played) {
        if (typeof step === 'number') {
          const read = Buffer.from(PATTERN.subarray(added, added + step));
          added += read.length;
          gatherer.add(read);
          read.fill(0);
        } else if (step === 'pause') vi.runAllTimers();
        else {
          isWaiting = true;
          gatherer.resume();
        }
      }
      isEnding = true;
      gatherer.end();
      expect(taken).toBe(added);
    }),
    { numRuns: 60 },
  );
  vi.useRealTimers();
});

it('The frames of a body link arrive whole, however the connection splits them', () => {
  const frames = fc.array(fc.tuple(fc.nat(2), fc.constantFrom('piece', 'zstd', 'part' as const), lengths), {
    maxLength: 6,
  });
  fc.assert(
    fc.property(frames, fc.array(lengths, { minLength: 1, maxLength: 9 }), (sent, reads) => {
      const wire: Buffer[] = [ACCEPTANCE];
      const [expected, received] = [{}, {}] as [Record<string, Buffer[]>, Record<string, Buffer[]>];
      const note = (to: typeof expected, name: string, bytes: Buffer) =>
        (to[name] = [...(to[name] ?? []), bytes]);
      for (const [response, kind, length] of sent) {
        const plain =
          kind === 'zstd'
            ? Buffer.alloc(2_000 + (length >> 1), length)
            : PATTERN.subarray(length, 2 * length);
        const bytes = kind === 'zstd' ? compress(plain)! : plain;
        wire.push(frameHeader(response, kind, bytes.length), bytes);
        note(expected, `${response} ${kind === 'part'}`, plain);
      }
      const reader = new FrameReader({
        accepted: () => undefined,
        isFull: () => false,
        received: (response, kind, bytes) => void note(received, `${response} ${kind === 'part'}`, bytes),
      });
      const all = Buffer.concat(wire);
      for (let [at, turn] = [0, 0]; at < all.length; turn++) {
        const read = all.subarray(at, at + (turn < 200 ? reads[turn % reads.length]! : all.length));
        at += read.length;
        reader.push(read);
      }
      expect(Object.keys(received).sort()).toEqual(Object.keys(expected).sort());
      for (const [name, parts] of Object.entries(expected))
        expect(Buffer.concat(received[name]!).equals(Buffer.concat(parts))).toBe(true);
    }),
    { numRuns: 60 },
  );
});

const bomb = compress(Buffer.alloc(CHUNK_BYTES))!;

it.each([
  ['a refusal', [Buffer.from('HTTP/1.1 400 Bad Request\r\n')], 'PEER_REFUSED'],
  ['a frame above a chunk', [ACCEPTANCE, frameHeader(1, 'piece', CHUNK_BYTES + 1)], 'WIRE_TOO_LARGE'],
  ['an empty frame', [ACCEPTANCE, frameHeader(1, 'part', 0)], 'WIRE_SCHEMA'],
  ['an unknown kind', [ACCEPTANCE, frameHeader(1, 'part', 1).fill(9, 12)], 'WIRE_SCHEMA'],
  [
    'bytes that expand beyond a piece',
    [ACCEPTANCE, frameHeader(1, 'zstd', bomb.length), bomb],
    'CONTENT_MISMATCH',
  ],
])('A body link ends with %s', (_, wire, code) => {
  const reader = new FrameReader({
    accepted: () => undefined,
    isFull: () => false,
    received: () => undefined,
  });
  expect(() => reader.push(Buffer.concat(wire))).toThrow(expect.objectContaining({ code }));
});

it('A body link expands only as many frames as its reader has room for', () => {
  const packed = compress(Buffer.alloc(200_000))!;
  let [room, frames] = [3, 0];
  const reader = new FrameReader({
    accepted: () => undefined,
    isFull: () => frames >= room,
    received: () => void frames++,
  });
  const read = Buffer.concat(
    Array(50)
      .fill([frameHeader(1, 'zstd', packed.length), packed])
      .flat(),
  );
  for (const bytes of [ACCEPTANCE, read, read]) reader.push(bytes);
  expect(frames).toBe(3);
  read.fill(0);
  room = 1_000;
  reader.resume();
  expect(frames).toBe(100);
});

import { createHash } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { StreamingBody, WINDOW_BYTES } from '../../../node/http/fills/streaming-body.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

const turns = async (count: number) => {
  for (let turn = 0; turn < count; turn++) await new Promise<void>((resolve) => setImmediate(resolve));
};

/** Returns bytes that encode their own offset, so that misplaced bytes are detected. */
function contentOf(size: number): Buffer {
  const bytes = Buffer.alloc(size);
  for (let at = 0; at + 4 <= size; at += 4) bytes.writeUInt32LE(at, at);
  return bytes;
}

const reader = fc.record({
  joinsAt: fc.nat(30),
  start: fc.double({ min: 0, max: 1, noNaN: true }),
  end: fc.option(fc.double({ min: 0, max: 1, noNaN: true })),
  pace: fc.nat(6),
  leavesAfter: fc.option(fc.nat(20)),
});

describe('StreamingBody', () => {
  it('gives each reader its exact range or an error, without stalling the store', () =>
    fc.assert(
      fc.asyncProperty(
        fc.integer({ min: 1, max: 4 * WINDOW_BYTES }),
        fc.array(reader, { maxLength: 6 }),
        fc.constantFrom('stored', 'not stored', 'store fails midway', 'origin fails midway'),
        fc.nat(),
        async (size, readers, fate, seed) => {
          const random = seededRandom(seed);
          const content = contentOf(size);
          const hash = createHash('sha256').update(content).digest('hex') as BlobHash;
          const blobs = {
            async *pieces(_hash: BlobHash, start = 0, end = size) {
              for (let at = start; at < Math.min(end, size); at += 65_536) {
                await turns(1);
                yield content.subarray(at, Math.min(at + 65_536, end, size));
              }
            },
          };
          const body = new StreamingBody({ blobs, clock: systemClock });
          let storing = fate === 'stored' || fate === 'store fails midway' || fate === 'origin fails midway';
          if (!storing) body.stored(undefined);
          const read = async (plan: (typeof readers)[number]) => {
            await turns(plan.joinsAt);
            const start = Math.floor(plan.start * size);
            const end = plan.end === null ? size : Math.max(start, Math.floor(plan.end * size));
            const parts: Uint8Array[] = [];
            try {
              for await (const part of bytesOf(body.read(start, end))) {
                parts.push(part);
                if (plan.leavesAfter !== null && parts.length > plan.leavesAfter) return 'left';
                await turns(plan.pace);
              }
            } catch (error) {
              expect(error).toBeInstanceOf(PresageError);
              const got = Buffer.concat(parts);
              expect(got.equals(content.subarray(start, start + got.length))).toBe(true);
              return 'failed';
            }
            expect(Buffer.concat(parts).equals(content.subarray(start, end))).toBe(true);
            return 'whole';
          };
          const reading = readers.map(read);
          const pumped = (async () => {
            for (let at = 0; at < size;) {
              const length = Math.min(size - at, 1 + Math.floor(random.float() * 200_000));
              body.push(content.subarray(at, at + length));
              at += length;
              if (at > size / 2 && fate === 'store fails midway' && storing) {
                storing = false;
                body.stored(undefined);
              }
              if (at > size / 2 && fate === 'origin fails midway') {
                body.fail(new PresageError('ORIGIN_UNREACHABLE'));
                return;
              }
              await turns(1);
              if (!storing) {
                // Abort the body if no reader needs it, as a fill does.
                const room = await Promise.race([body.room(), turns(200).then(() => false)]);
                if (!room) {
                  body.fail(new PresageError('CANCELLED'));
                  return;
                }
              }
            }
            body.end();
            body.stored(storing ? hash : undefined);
          })();
          await pumped;
          const results = await Promise.all(reading);
          if (fate === 'stored') expect(results).not.toContain('failed');
        },
      ),
      { numRuns: 60 },
    ));
});

import { createHash } from 'node:crypto';
import { writeSync } from 'node:fs';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { openListedBlobs } from '../../support/blob-store.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

/** Stores and deletes blobs until it is killed. Prints `put HASH` or `del HASH` after each completed operation. */
const [directory = '', seedText = '1'] = process.argv.slice(2);
const random = seededRandom(Number(seedText));
const blobs = await openListedBlobs(
  { directory, budgetBytes: 2 ** 30, memoryBytes: 2 ** 20, maxObjectBytes: 2 ** 26 },
  { log: silentLog, metrics: new CountingMetrics(), random },
);
const sizes = [10, 5_000, CHUNK_BYTES, 3 * CHUNK_BYTES + 5];
const stored: BlobHash[] = [];
const send = (text: string) => writeSync(1, `${text}\n`);

async function one(): Promise<void> {
  const size = sizes[Math.floor(random.float() * sizes.length)] ?? 1;
  const bytes = Buffer.alloc(size, createHash('sha256').update(String(random.uint32())).digest());
  const hash = await blobs.put(bytes);
  stored.push(hash);
  send(`put ${hash}`);
  if (random.float() < 0.2) {
    const victim = stored.shift();
    if (!victim) return;
    send(`try ${victim}`);
    await blobs.delete(victim);
    send(`del ${victim}`);
  }
}
for (;;) await Promise.all([one(), one(), one()]);

import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Blobs, StoreOptions } from '../../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { openListedBlobs } from '../../../support/blob-store.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';
import { writeChunk } from '../../../support/write-chunk.ts';
import { blobsContract } from './contract.ts';

const all: StoreOptions = { encrypted: true };

/** Wraps a store so that it encrypts every blob. */
function encrypting(blobs: Blobs): Blobs {
  return new Proxy(blobs, {
    get(target, name) {
      if (name === 'create') return () => target.create(all);
      if (name === 'put' || name === 'resume')
        return (what: never) => (target[name] as (what: never, options: StoreOptions) => unknown)(what, all);
      const member = target[name as keyof Blobs];
      return typeof member === 'function' ? member.bind(target) : member;
    },
  });
}

for (const encrypted of [false, true])
  blobsContract(encrypted ? 'encrypted files' : 'files', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'presage-blobs-'));
    const encryptionKey = randomBytes(32);
    let seed = 1;
    return {
      open: async () => {
        const blobs = await openListedBlobs(
          { directory, budgetBytes: 2 ** 30, memoryBytes: 2 ** 24, maxObjectBytes: 2 ** 27, encryptionKey },
          { log: silentLog, metrics: new CountingMetrics(), random: seededRandom(seed++) },
        );
        return encrypted ? encrypting(blobs) : blobs;
      },
      write: (chunk, bytes) => writeChunk(directory, encryptionKey, chunk, bytes),
      clean: () => rm(directory, { recursive: true, force: true }),
    };
  });

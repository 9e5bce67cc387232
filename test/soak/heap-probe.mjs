import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { threadId } from 'node:worker_threads';

// Every thread of the daemons loads this file. The heap in their metrics includes garbage, which would hide a leak.
// It is not TypeScript, because each thread would then load a compiler, whose memory counts toward the limit.
const file = join(process.env.SOAK_HEAPS ?? '', `${process.pid}-${threadId}.json`);

setInterval(() => {
  globalThis.gc?.();
  const { heapUsed, external } = process.memoryUsage();
  writeFileSync(`${file}.new`, JSON.stringify({ at: Date.now(), heapUsed, external }));
  renameSync(`${file}.new`, file);
}, Number(process.env.SOAK_HEAP_MS)).unref();

import { appendFileSync } from 'node:fs';
import { setImmediate as turn } from 'node:timers/promises';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { bodyOf, keyOf, openTestStore, RESOURCES } from './segment-keys.ts';

/**
 * Stores, deletes and evicts until it is killed. Notes `0 KEY VERSION` before each change and `1 KEY VERSION` once it
 * is acknowledged. Deletions have negative versions.
 */
const [directory = '', journal = '', first = '1', seed = '1'] = process.argv.slice(2);
const WRITERS = 8;
const random = seededRandom(Number(seed));
const store = await openTestStore(directory);
let version = Number(first);

async function write(writer: number): Promise<never> {
  for (;;) {
    // Each key has one writer, so the order of its versions is known.
    const key = writer + WRITERS * Math.floor((random.float() * RESOURCES) / WRITERS);
    const value = ++version;
    const isDeletion = random.float() < 0.2;
    const line = `${key} ${isDeletion ? -value : value}\n`;
    appendFileSync(journal, `0 ${line}`);
    await (isDeletion
      ? store.delete(keyOf(key))
      : store.put(keyOf(key), Buffer.from(String(value)), bodyOf(value)));
    appendFileSync(journal, `1 ${line}`);
    await turn();
  }
}
await Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer)));

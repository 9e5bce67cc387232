import { budgetOf, disksOf } from './disks.ts';
import type { Config, ConfigPath } from './keys.ts';
import { leastMemory } from './memory.ts';

const MIB = 1024 ** 2;
/** Rows for each byte of the budget, the memory of one with a blob, and the share of the spare memory for all. */
const OBJECTS = { perByte: 100_000 / 1024 ** 3, bytes: 56, memoryShare: 1 / 20, max: 200_000_000 };
/** Half of this memory is objects in V8's heap, and the page cache serves the rest nearly as fast. */
const MEMORY = { budgetShare: 1 / 1024, memoryShare: 1 / 32, maxBytes: 512 * MIB };
const SCRUB_SECONDS = 7 * 86_400;

/** Returns the defaults that follow the budget and the memory. `config` still has the fixed ones, which suit 10 GiB. */
export function storageDefaults(config: Config, totalBytes: number): Partial<Record<ConfigPath, number>> {
  const { storage } = config;
  const disks = disksOf(config);
  const budget = budgetOf(disks);
  const spare = totalBytes - leastMemory(config);
  const objects = Math.min(
    OBJECTS.perByte * budget,
    (OBJECTS.memoryShare * spare) / OBJECTS.bytes,
    OBJECTS.max,
  );
  const memory = Math.min(MEMORY.budgetShare * budget, MEMORY.memoryShare * spare, MEMORY.maxBytes);
  return {
    'storage.budget': budget,
    // Whole millions, because the memory that a machine reports changes a little with its kernel.
    'storage.objects': Math.max(storage.objects, 1e6 * Math.floor(objects / 1e6)),
    'storage.memory': Math.max(storage.memory, MIB * Math.floor(memory / MIB)),
    'storage.scrub': Math.max(storage.scrub, MIB * Math.ceil(budget / SCRUB_SECONDS / MIB)),
    'storage.maxObject': Math.min(storage.maxObject, ...disks.map((disk) => disk.budget)),
  };
}

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Yields the content of each file below a directory. No program may delete files there in the meantime. */
export function* filesIn(directory: string): Generator<Buffer> {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true }))
    if (entry.isFile()) yield readFileSync(join(entry.parentPath, entry.name));
}

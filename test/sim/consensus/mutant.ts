import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Consensus } from '../../../protocol/consensus/agreement/agreement.ts';

/** One change of a file in `protocol/consensus/agreement/`: `text`, which must occur there exactly once, becomes `by`. */
export interface Edit {
  readonly file: string;
  readonly text: string;
  readonly by: string;
}

const CONSENSUS = resolve(import.meta.dirname, '../../../protocol/consensus');

/**
 * Loads `Consensus` from a temporary copy of its folder with the edits applied; other folders are not copied. Throws if
 * a text does not occur exactly once, so that a mutation cannot silently become the original.
 */
export async function loadMutant(edits: readonly Edit[]): Promise<typeof Consensus> {
  const copy = mkdtempSync(join(tmpdir(), 'presage-mutant-'));
  try {
    cpSync(join(CONSENSUS, 'agreement'), copy, { recursive: true });
    for (const { file, text, by } of edits) {
      const parts = readFileSync(join(copy, file), 'utf8').split(text);
      if (parts.length !== 2)
        throw new Error(`${file} must contain this text once, not ${parts.length - 1} times: ${text}`);
      writeFileSync(join(copy, file), parts.join(by));
    }
    for (const file of readdirSync(copy)) {
      const code = readFileSync(join(copy, file), 'utf8');
      writeFileSync(join(copy, file), code.replaceAll("from '../", `from '${CONSENSUS}/`));
    }
    writeFileSync(join(copy, 'package.json'), '{ "type": "module" }');
    symlinkSync(join(CONSENSUS, '../../node_modules'), join(copy, 'node_modules'));
    return (await import(pathToFileURL(join(copy, 'agreement.ts')).href)).Consensus;
  } finally {
    rmSync(copy, { recursive: true });
  }
}

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PresageError } from '../../protocol/core/errors.ts';

/** One TOML file for each preset, with keys of a site. `npm run build` copies the folder. */
const FOLDER = join(import.meta.dirname, 'presets');
const EXTENSION = '.toml';

/** Returns the names of all presets, sorted. */
export const presetNames = (): string[] =>
  readdirSync(FOLDER)
    .filter((file) => file.endsWith(EXTENSION))
    .map((file) => file.slice(0, -EXTENSION.length))
    .sort();

/** Returns the file of a preset, with its comments. Throws `CHARTER_INVALID` for an unknown name. */
export function presetText(name: string): string {
  const names = presetNames();
  if (!names.includes(name)) {
    throw new PresageError(
      'CHARTER_INVALID',
      `preset = ${JSON.stringify(name)}: expected one of ${names.join(', ')}`,
    );
  }
  return readFileSync(join(FOLDER, name + EXTENSION), 'utf8');
}

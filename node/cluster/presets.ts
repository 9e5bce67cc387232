import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PresageError } from '../../protocol/core/errors.ts';
import { ANALYTICS_COOKIES } from '../../protocol/sites/analytics-cookies.ts';

/** One TOML file for each preset, with keys of a site. `npm run build` copies the folder. */
const FOLDER = join(import.meta.dirname, 'presets');
const EXTENSION = '.toml';
/** Takes the place of the entry `"!$analytics"` in a list of cookies. */
const EXCEPT_ANALYTICS = ANALYTICS_COOKIES.map((names) => names.map((name) => `"!${name}"`).join(', ')).join(
  ',\n  ',
);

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
  return readFileSync(join(FOLDER, name + EXTENSION), 'utf8').replace('"!$analytics"', EXCEPT_ANALYTICS);
}

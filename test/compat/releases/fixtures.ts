import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** One folder for each release, named after its commit. `npm run release:record` writes it. */
export const FIXTURES = join(import.meta.dirname, 'fixtures');

export const RELEASES: readonly string[] = existsSync(FIXTURES) ? readdirSync(FIXTURES) : [];

/** The whole hash of the previous release, because a shallow clone can fetch a commit only by that. */
export const LATEST = '67d1a9a1e73985460dff75b61f84822258e93499';

/** The folder of the previous release, which alone has `surface.txt` and `formats.json`. */
export const PREVIOUS = LATEST.slice(0, 7);

export const pathOf = (release: string, file: string): string => join(FIXTURES, release, file);

export const readFixture = (release: string, file: string): string =>
  readFileSync(pathOf(release, file), 'utf8');

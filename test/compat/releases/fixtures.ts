import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** One folder for each release, named after its commit. `npm run release:record` writes it. */
export const FIXTURES = join(import.meta.dirname, 'fixtures');

export const RELEASES: readonly string[] = existsSync(FIXTURES) ? readdirSync(FIXTURES) : [];

export const pathOf = (release: string, file: string): string => join(FIXTURES, release, file);

export const readFixture = (release: string, file: string): string =>
  readFileSync(pathOf(release, file), 'utf8');

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { execute } from '../../support/package.ts';
import { pathOf, RELEASES, readFixture } from './fixtures.ts';
import type { Formats } from './formats.ts';

const ADVICE =
  'has changed under the same version; see "Change a format or a protocol" in docs/project/contributing.md';

/** Every release asks whether a peer speaks these, and goes to the origin directly if it does not. */
const RETIRED = /^\/presage\/(?:shield|origin-time)\/[12] /;

let today: Formats;
beforeAll(async () => {
  const { stdout } = await execute(process.execPath, [join(import.meta.dirname, 'print-formats.ts')]);
  today = JSON.parse(stdout);
});

describe.each(RELEASES.filter((release) => existsSync(pathOf(release, 'formats.json'))))(
  'The formats of %s',
  (release) => {
    const { schemas, samples }: Formats = JSON.parse(readFixture(release, 'formats.json'));

    const needed = Object.entries(schemas).filter(([name]) => !RETIRED.test(name));
    it.each(needed)('%s is still spoken, with the same schema', (name, schema) => {
      expect(Object.keys(today.schemas), 'PoPs of this release need it').toContain(name);
      expect(today.schemas[name], `${name} ${ADVICE}`).toEqual(schema);
    });

    it('encode the same values as before, unless their version has changed', () => {
      const unchanged = Object.keys(samples).filter((name) => name in today.samples);
      expect(unchanged).not.toEqual([]);
      for (const name of unchanged)
        expect
          .soft(today.samples[name], `${name} ${ADVICE}`)
          .toEqual(expect.arrayContaining([...samples[name]!]));
    });
  },
);

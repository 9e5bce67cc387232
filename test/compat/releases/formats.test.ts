import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { missingProtocols, OPTIONAL, PROTOCOLS, TOPICS } from '../../../node/p2p/network/protocols.ts';
import { commonVersion } from '../../../protocol/core/ports/versions.ts';
import { execute, ROOT } from '../../support/package.ts';
import { FIXTURES, PREVIOUS, readFixture } from './fixtures.ts';
import type { Formats } from './formats.ts';

const ADVICE =
  'has changed under the same version; see "Change a format or a protocol" in docs/project/contributing.md';

const { schemas, samples }: Formats = JSON.parse(readFixture(PREVIOUS, 'formats.json'));
const idOf = (name: string): string => name.split(' ')[0] ?? '';
const spoken = [...new Set(Object.keys(schemas).map(idOf))];

/** Whether the previous release uses an id with its own kind. Its formats list the newest version first. */
const isNeeded = (id: string): boolean =>
  spoken.find((other) => other.replace(/\d+$/, '') === id.replace(/\d+$/, '')) === id;

describe('The formats of the previous release', () => {
  let today: Formats;
  beforeAll(async () => {
    const { stdout } = await execute(process.execPath, [join(import.meta.dirname, 'print-formats.ts')]);
    today = JSON.parse(stdout);
  });

  const needed = Object.entries(schemas).filter(([name]) => isNeeded(idOf(name)));
  it.each(needed)('%s is still spoken, with the same schema', (name, schema) => {
    expect(Object.keys(today.schemas), 'PoPs of that release need it').toContain(name);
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

  it('let it take part', () => {
    expect(missingProtocols({ protocols: spoken }), 'keep it in `older`, or list it in OPTIONAL').toEqual([]);
  });
});

describe('Code for older releases', () => {
  const read = (file: string) => readFileSync(join(ROOT, file), 'utf8');
  const sources = globSync('{actors,forecasting,node,protocol}/**/*.ts', { cwd: ROOT }).map((file) => ({
    file,
    code: read(file),
  }));

  it('speaks no version that the previous release does not need', () => {
    const older = [...PROTOCOLS, ...TOPICS].flatMap((one) => one.older?.map(({ id }) => id) ?? []);
    expect(older.filter((id) => !isNeeded(id))).toEqual([]);
  });

  it('treats nothing as optional that the previous release speaks', () => {
    expect(OPTIONAL.filter((one) => commonVersion(one, spoken)).map(({ id }) => id)).toEqual([]);
  });

  it('asks only whether a peer speaks what the previous release lacks', async () => {
    const gate = /\.speaks\([^,()]+,\s*([A-Z][A-Z\d_]+)|protocols\.includes\(([A-Z][A-Z\d_]+)\.id/g;
    const expired: string[] = [];
    for (const { file, code } of sources)
      for (const [, asked, listed] of code.matchAll(gate)) {
        const name = asked ?? listed ?? '';
        const home = sources.find((one) => new RegExp(`export const ${name}\\b`).test(one.code));
        if (!home || commonVersion((await import(join(ROOT, home.file)))[name], spoken))
          expired.push(`${file}: ${name}`);
      }
    expect(expired).toEqual([]);
  });

  it('serves no PoP or command of a release before the previous one', () => {
    const [, previous] = read('CHANGELOG.md').match(/(?<=^## )[\d.]+/gm) ?? [];
    const named = sources.flatMap(({ file, code }) =>
      [...code.matchAll(/\b(?:PoP|child|parent|command|schema)s? of (\d+\.\d+\.\d+)/g)]
        .filter(([, version]) => version !== previous)
        .map(([words]) => `${file}: ${words}`),
    );
    expect(named).toEqual([]);
  });

  it('keeps only the stored state of earlier releases', () => {
    const files = globSync('*/{formats.json,surface.txt}', { cwd: FIXTURES });
    expect(files.filter((file) => !file.startsWith(PREVIOUS))).toEqual([]);
  });
});

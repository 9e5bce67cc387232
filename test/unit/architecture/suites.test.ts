import { existsSync, globSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { filesWith, IN_CI, RELEASE_ONLY } from '../../suites/files.ts';
import { FIXED_PARTS, releaseParts } from '../../suites/parts.ts';

const read = (path: string) => readFileSync(path, 'utf8');

describe('The tests of every commit', () => {
  const proofs = new Set(read('SECURITY.md').match(/(?<=[(`])test\/[^)`#]*/g));

  it.each([...proofs])('include %s, which SECURITY.md cites', (proof) => {
    if (proof === 'test/fuzz/') return expect(FIXED_PARTS.map(({ name }) => name)).toContain('fuzz');
    const isFolder = !proof.endsWith('.test.ts');
    const files = globSync(isFolder ? `${proof}/**/*.test.ts` : proof);
    expect(files).not.toEqual([]);
    expect(files.filter((file) => RELEASE_ONLY.includes(file))).toEqual([]);
    // In a single file, a long case could be the proof. `longIf` leaves out only further variants of a case that CI runs.
    if (!isFolder) expect(read(proof)).not.toMatch(/\bLONG\b/);
  });
});

describe('The tests of a release', () => {
  const commands = releaseParts(1).map(({ command }) => command.split(' '));
  const runsOf = (file: string) => commands.filter((words) => words.includes(file));

  it('run each system test that CI leaves out once, with all its cases', () => {
    for (const file of RELEASE_ONLY)
      expect(
        runsOf(file).map((words) => words.includes('--tagsFilter')),
        file,
      ).toEqual([false]);
    expect(IN_CI.filter((file) => !existsSync(file))).toEqual([]);
  });

  it('run only the long cases of a file that CI runs too', () => {
    const shared = globSync('test/**/*.test.ts').filter((file) =>
      /\b(?:LONG|longIf)\b.*support\/long/.test(read(file)),
    );
    expect(shared).toContain('test/system/exhaustion.test.ts');
    for (const file of shared)
      expect(
        runsOf(file).map((words) => words.includes('--tagsFilter')),
        file,
      ).toEqual([true]);
  });
});

describe('The tests of a subject', () => {
  it('include a file of which only the path or a scenario names it', () => {
    expect(filesWith(/system\/hostile-clients/)).toContain('test/system/hostile-clients.test.ts');
    expect(filesWith(/preset: 'maven'/)).toContain('test/system/real/repositories.test.ts');
  });

  it('omit a file that only shares a helper of another folder', () => {
    expect(filesWith(/function freePort/)).not.toContain('test/system/apply.test.ts');
  });
});

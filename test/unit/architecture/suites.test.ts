import { existsSync, globSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { RELEASE_ONLY } from '../../suites/files.ts';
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
    // A folder may have further cases for a release. In a single file, such a case could be the proof.
    if (!isFolder) expect(read(proof)).not.toMatch(/(?:run|skip)If\([^)]*IS_LONG/);
  });
});

describe('The tests of a release', () => {
  const words = releaseParts(1).flatMap(({ command }) => command.split(' '));

  it('run each file once that CI leaves out, or whose harness has long cases', () => {
    for (const file of [...RELEASE_ONLY, 'test/system/real/repositories.test.ts']) {
      expect(existsSync(file), file).toBe(true);
      expect(words.filter((word) => word === file)).toEqual([file]);
    }
  });
});

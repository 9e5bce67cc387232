import { describe, expect, it } from 'vitest';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { SizeGuesses } from '../../../protocol/placement/size-guesses.ts';

const SITE = 'www' as SiteId;

function guessesAfter(files: Readonly<Record<string, number>>): (path: string) => number | undefined {
  const guesses = new SizeGuesses();
  for (const [path, size] of Object.entries(files)) guesses.record(SITE, `a.example${path}`, size);
  return (path) => guesses.of(SITE, `a.example${path}`);
}

describe('SizeGuesses', () => {
  it('tells files apart by their first folder and their extension', () => {
    const guess = guessesAfter({ '/get/1/a.iso': 9e9, '/get/1/a.sig': 500 });
    expect(['/get/2/b.iso?from=x.sig', '/get/b.sig', '/b.iso'].map(guess)).toEqual([9e9, 500, undefined]);
  });

  it('is not misled by a large file among small ones', () => {
    expect(guessesAfter({ '/a/1': 1_000, '/a/2': 9e9 })('/a/3')).toBe(2_000);
  });

  it('has a guess for a site with a new folder in every URL', () => {
    const guess = guessesAfter({ '/one/': 9_000, '/two/': 8_000, '/three/': 9_000, '/four/': 7_000 });
    expect(guess('/five/')).toBe(7_000);
  });
});

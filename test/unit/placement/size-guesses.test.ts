import { describe, expect, it } from 'vitest';
import { SizeGuesses } from '../../../protocol/placement/size-guesses.ts';

function guessesAfter(files: Readonly<Record<string, number>>): (path: string) => readonly number[] {
  const guesses = new SizeGuesses();
  for (const [path, size] of Object.entries(files)) guesses.record(`a.example${path}`, size);
  return (path) => guesses.recent(`a.example${path}`);
}

describe('SizeGuesses', () => {
  it('tells files apart by their first folder and their extension', () => {
    const guess = guessesAfter({ '/get/1/a.iso': 9e9, '/get/1/a.sig': 500 });
    expect(['/get/2/b.iso?from=x.sig', '/get/b.sig', '/b.iso'].map(guess)).toEqual([[9e9], [500], []]);
  });

  it('has a guess for a site with a new folder in every URL', () => {
    const guess = guessesAfter({ '/one/': 9_000, '/two/': 8_000, '/three/': 9_000, '/four/': 7_000 });
    expect(['/five/', '/five/a.mp4'].map(guess)).toEqual([[9_000, 8_000, 9_000, 7_000], []]);
  });
});

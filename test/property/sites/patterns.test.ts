import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { actionOf, locationOf } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { canonicalTarget, VERBATIM } from '../../../protocol/sites/key.ts';
import {
  capturesOf,
  comparablePath,
  coverageOf,
  covers,
  listed,
  matches,
  patternOf,
  urlPatternOf,
} from '../../../protocol/sites/patterns.ts';

const RUNS = { numRuns: 2_000 };
const GET = { method: 'GET', query: '', address: '', raw: [] };

const textOf = (pieces: readonly string[], maxLength: number) =>
  fc.array(fc.constantFrom(...pieces), { maxLength }).map((parts) => parts.join(''));

/** Canonical paths from pieces that origins read in different ways. */
const paths = textOf(['a', '/', '/', '.', '.', '%2F', '%2f', '%2E', '%25', '%40', '@', ';', ':', 'é'], 8)
  .map(canonicalPath)
  .filter((path) => path.startsWith('/a'));

/** Returns an empty text for a path that the edge refuses. */
function canonicalPath(rest: string): string {
  try {
    return canonicalTarget('h', `/a${rest}`, VERBATIM).path;
  } catch {
    return '';
  }
}

describe('Patterns of rules', () => {
  it('match and capture as a lazy regular expression does', () => {
    const pattern = textOf(['a', 'b', '/', '*', '*'], 5).map((rest) => comparablePath(`/${rest}`));
    const path = textOf(['a', 'b', '/', '%61', '%2F'], 7).map((rest) => `/${rest}`);
    fc.assert(
      fc.property(pattern, path, (written, requested) => {
        const compiled = urlPatternOf(written);
        const found = new RegExp(`^${written.replaceAll('*', '(.*?)')}$`).exec(comparablePath(requested));
        expect(matches(compiled, comparablePath(requested))).toBe(found !== null);
        expect(capturesOf([compiled], requested).map(comparablePath)).toEqual(found?.slice(1) ?? []);
      }),
      RUNS,
    );
  });

  it('cover the same texts in a compiled list', () => {
    const entry = fc.tuple(fc.constantFrom('', '', '!'), textOf(['a', 'b', '.', '*'], 3));
    fc.assert(
      fc.property(fc.array(entry, { maxLength: 5 }), textOf(['a', 'b', '.'], 4), (entries, text) => {
        const list = listed(
          entries.map((parts) => parts.join('')),
          patternOf,
        );
        expect(coverageOf(list)(text)).toBe(covers(list, text));
      }),
      RUNS,
    );
  });

  it('never rewrite a path to one outside the folder of the rule', () => {
    const site = { rules: [{ name: 'files', path: ['/a*'], rewrite: '/files/$1' }] };
    fc.assert(
      fc.property(paths, (path) => {
        const effectiveRules = effectiveRulesOf(site, 'h', path);
        if (effectiveRules.rewritten === undefined)
          expect(actionOf(effectiveRules, GET)).toMatchObject({ status: 400 });
        else
          expect(new URL(`http://h${effectiveRules.rewritten.replace(/%2F/gi, '/')}`).pathname).toMatch(
            /^\/files\//,
          );
      }),
      RUNS,
    );
  });

  it.each(['/$1', 'https://h/$1'])('never redirect to another host with %s', (location) => {
    const site = { rules: [{ name: 'moved', path: ['/a*'], respond: 301, location }] };
    fc.assert(
      fc.property(paths, (path) => {
        const { rule } = actionOf(effectiveRulesOf(site, 'h', path), GET)!;
        expect(new URL(locationOf(rule, path, '')!, 'https://h/').host).toBe('h');
      }),
      RUNS,
    );
  });
});

import { globSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { ROOT } from '../support/package.ts';

const inSystem = (names: readonly string[]): string[] => names.map((name) => `test/system/${name}.test.ts`);

/** Files that boot machines or install from the registry. */
export const CONTAINERS = inSystem(['debian', 'install']);

/** Files that keep pace with a real clock or measure capacities, so that other tests must not run beside them. */
export const ALONE = inSystem([
  'cluster/prediction',
  'forecasting/first-requests',
  'forecasting/ordinary-life',
  'fronts/trending',
  'race',
  'real/players',
  'steering/steering',
]);

/** Files that only `npm run test:release` runs. Every file that is not listed belongs to `npm run test:all`. */
export const RELEASE_ONLY = [
  ...CONTAINERS,
  ...ALONE,
  ...inSystem([
    // Their programs need `.ci/install --long`.
    'completion',
    'real/file-hosts',
    'real/folders',
    'real/zchunk',
    // CI has no time for these.
    'churn',
    'cluster/members',
    'cluster/theseus',
    'fronts/ats',
    'fronts/lease',
    'fronts/varnish',
    'migrations/kill',
    'preload/huge',
    'real/apt',
    'real/mistakes',
    'real/npm',
    'real/odd-repositories',
    'real/premiere',
    'real/first-viewers',
    'top',
  ]),
];

/** Returns the test files that match `pattern`, or import a module of `test/` that does. */
export function filesWith(pattern: RegExp): string[] {
  const modules = globSync('test/**/*.ts', { cwd: ROOT }).map((path) => {
    const text = readFileSync(resolve(ROOT, path), 'utf8');
    const imports = [...text.matchAll(/^(?!import type).* from '(\.[^']+)';$/gm)];
    return { path, text, imports: imports.map(([, to = '']) => join(dirname(path), to)) };
  });
  const found = new Set(modules.filter(({ text }) => pattern.test(text)).map(({ path }) => path));
  for (const one of found)
    for (const { path, imports } of modules) if (imports.includes(one)) found.add(path);
  return [...found].filter((path) => path.endsWith('.test.ts')).sort();
}

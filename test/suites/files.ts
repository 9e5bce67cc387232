import { globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ROOT } from '../support/package.ts';

const inSystem = (names: readonly string[]): string[] => names.map((name) => `test/system/${name}.test.ts`);

/** The system tests of CI. All others belong to `npm run test:release`. */
export const IN_CI = inSystem([
  // SECURITY.md cites these.
  'apply',
  'client',
  'dashboard',
  'disk-faults',
  'exhaustion',
  'hostile-clients',
  'provenance',
  // These run the commands of the README and the tutorials.
  'demo',
  'docs/docs',
  'docs/runbooks',
  'package',
  'real/rollout/guide',
  'real/rollout/images',
  // These cross the main mechanisms with real daemons.
  'cluster/cluster',
  'edge-threads',
  'kill',
  'migrations/migration',
  'mission',
  'private-sites',
  'slices',
]);

export const RELEASE_ONLY = globSync('test/system/**/*.test.ts', { cwd: ROOT, exclude: IN_CI }).sort();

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

/**
 * Returns the test files whose path or code matches `pattern`. A file includes the modules that it imports from its own
 * folder or below, such as its scenarios. Those of other folders serve many subjects, and would select almost every file.
 */
export function filesWith(pattern: RegExp): string[] {
  const modules = new Map(
    globSync('test/**/*.ts', { cwd: ROOT }).map((path) => {
      const text = readFileSync(join(ROOT, path), 'utf8');
      const imports = [...text.matchAll(/ from '(\.[^']+)';$/gm)].map(([, to = '']) =>
        join(dirname(path), to),
      );
      return [path, { imports, matches: pattern.test(path) || pattern.test(text) }];
    }),
  );
  function matches(file: string): boolean {
    const own = new Set([file]);
    for (const path of own)
      for (const to of modules.get(path)?.imports ?? []) if (to.startsWith(`${dirname(file)}/`)) own.add(to);
    return own.values().some((path) => modules.get(path)?.matches);
  }
  return [...modules.keys()].filter((path) => path.endsWith('.test.ts') && matches(path)).sort();
}

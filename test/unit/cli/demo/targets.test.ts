import { describe, expect, it } from 'vitest';
import { drillTargets } from '../../../../node/cli/demo/drills/targets.ts';

const filesOf = (...paths: string[]) =>
  new Map(paths.map((path) => [path, { path, size: 1, type: 'text/html', tags: ['all'], maxAgeS: 60 }]));

describe('trialTargets', () => {
  it('purges the most popular file by URL and the others by surrogate key', () => {
    const targets = drillTargets(filesOf('/a', '/b', '/c'), [{ path: '/a' }, { path: '/b' }, { path: '/b' }]);
    expect(targets).toMatchObject({ path: '/b', tag: 'all', tagged: ['/a', '/c'] });
  });

  it('finds a path for the restart when the load has only one file', () => {
    expect(drillTargets(filesOf('/a'), [{ path: '/a' }]).restartPath).toBe('/a');
  });
});

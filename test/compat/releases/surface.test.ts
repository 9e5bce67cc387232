import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { flagOf, variableOf } from '../../../node/config/keys.ts';
import { scratch } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { PREVIOUS, readFixture } from './fixtures.ts';
import { openOrigin } from './origin.ts';
import { TODAY } from './program.ts';
import { createOperator, flagsOf } from './state.ts';
import { addCommands, addDaemon, addDeclared, addMetrics, Surface } from './surface.ts';

/** Returns the names in the first column of the table "Removed" in the newest section of the changelog. */
function removedNames(): string[] {
  const [, newest = ''] = readFileSync(join(TODAY.root, 'CHANGELOG.md'), 'utf8').split(/^## /m);
  const table = /^### Removed\n[^#]*/m.exec(newest)?.[0] ?? '';
  const cells = table.match(/^\|[^|]*/gm) ?? [];
  return cells.flatMap((cell) => [...cell.matchAll(/`(.+?)`/g)].map(([, name = '']) => name));
}

/** Whether a break concerns `name`: a key with its flag and variable, a metric, or a field with all below it. */
function concerns(name: string, found: string): boolean {
  const [, subject = ''] = /^\w+ (.*) is gone$/.exec(found) ?? [];
  const path = subject
    .replaceAll('[]', '')
    .replace(/ \$/, '')
    .replace(/^presage \w+ --/, '');
  return [name, flagOf(name), variableOf(name)].includes(path) || path.startsWith(`${name}.`);
}

describe('The surface of this checkout', () => {
  const today = new Surface();
  const directory = scratch(afterAll);

  beforeAll(async () => {
    const port = await freePort();
    const operator = join(directory, 'operator');
    const { out: help } = await TODAY.run(['start', '--help']);
    const closeOrigin = await openOrigin(port);
    const pop = await TODAY.start(join(directory, 'data'), flagsOf('standalone', directory, port, help));
    try {
      await addCommands(today, TODAY, operator, await createOperator(TODAY, operator, port));
      await addDaemon(today, TODAY, pop);
      await addMetrics(today, pop);
      addDeclared(today, TODAY);
    } finally {
      await pop.stop();
      closeOrigin();
    }
  });

  it('has all that the previous release had, except what the changelog names as removed', () => {
    const removed = removedNames();
    const breaks = Surface.parse(readFixture(PREVIOUS, 'surface.txt')).breaksIn(today);
    expect(breaks.filter((found) => !removed.some((name) => concerns(name, found)))).toEqual([]);
  });
});

describe('Surface.breaksIn', () => {
  it.each([
    ['error A', 'error B', ['error A is gone']],
    ['flag presage -x: value', 'flag presage -x: switch', ['flag presage -x lost value']],
    ['metric m: counter {code}', 'metric m: counter {site}', ['metric m lost {code}']],
    ['method m: a', 'method m: a b', ['method m now needs b']],
    ['method m: a', 'method m', []],
    ['parameter m(a): string=x', 'parameter m(a): string=y', ['parameter m(a) lost string=x']],
    ['parameter m(a): string=x', 'parameter m(a): string', []],
    ['result m.a: number', 'result m.a: null number', ['result m.a can now be null']],
    ['result m.a: null string=x', 'result m.a: string=y', []],
  ])('compares "%s" with "%s"', (before, after, breaks) => {
    expect(Surface.parse(before).breaksIn(Surface.parse(after))).toEqual(breaks);
  });
});

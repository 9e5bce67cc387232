import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { flagOf, variableOf } from '../../../node/config/keys.ts';
import { RETIRED_KEYS } from '../../../node/config/retired.ts';
import { scratch } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { RELEASES, readFixture } from './fixtures.ts';
import { openOrigin } from './origin.ts';
import { TODAY } from './program.ts';
import { createOperator, flagsOf } from './state.ts';
import { addCommands, addDaemon, addDeclared, addMetrics, Surface } from './surface.ts';

/** Differences from a release that break no program, with the reason for each. */
const HARMLESS: Readonly<Record<string, readonly RegExp[]>> = {
  '429bf85': [
    // No call could reach these positions: it had to give url, tag and prefix first, and only one was allowed.
    /^position purge\((soft|wait|timeoutMs)\) /,
    // Without a sample, the release reported an error of 0 and a coverage of 1, which was wrong.
    /^result accuracy\.forecasts\[\]\..* can now be null$/,
  ],
};

/** Adds the retired keys, which the help and `presage config` omit. */
async function addRetiredKeys(surface: Surface): Promise<void> {
  for (const key of Object.keys(RETIRED_KEYS)) {
    surface.add(`key ${key}`);
    surface.add(`variable ${variableOf(key)}`);
    for (const command of ['start', 'config', 'doctor']) {
      // The unknown option keeps the command from running.
      const { err } = await TODAY.run([command, `--${flagOf(key)}`, '1', '--unknown']);
      if (err.includes("unknown option '--unknown'"))
        surface.add(`flag presage ${command} --${flagOf(key)}`, 'value');
    }
  }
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
      await addRetiredKeys(today);
      addDeclared(today, TODAY);
    } finally {
      await pop.stop();
      closeOrigin();
    }
  });

  it.each(RELEASES)('has all that %s had', (release) => {
    const breaks = Surface.parse(readFixture(release, 'surface.txt')).breaksIn(today);
    expect(breaks.filter((one) => !HARMLESS[release]?.some((known) => known.test(one)))).toEqual([]);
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

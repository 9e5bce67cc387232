import { expect, it } from 'vitest';
import * as crowds from './crowds/draw/draw.ts';
import { judge as judgeCrowds } from './crowds/oracles/judge.ts';
import { simulate as simulateCrowds } from './crowds/simulation.ts';
import { RED_SEEDS, type RedSeed } from './red-seeds.ts';
import * as logins from './rules/logins/draw.ts';
import { judge as judgeLogins } from './rules/logins/oracle/judge.ts';
import { simulate as simulateLogins } from './rules/logins/simulation.ts';

async function violationsOf({ world, seed, basic }: RedSeed): Promise<readonly { what: string }[]> {
  return world === 'crowds'
    ? judgeCrowds(await simulateCrowds((basic ? crowds.drawBasicPlot : crowds.drawPlot)(seed)))
    : judgeLogins(await simulateLogins((basic ? logins.drawBasicPlot : logins.drawPlot)(seed)));
}

it.each(RED_SEEDS)('the seed $seed of $world is still red: $cause', async (red) => {
  const found = (await violationsOf(red)).map(({ what }) => what);
  expect(found, 'remove the entry from red-seeds.ts, or give it another seed').toContainEqual(
    expect.stringMatching(red.what),
  );
});

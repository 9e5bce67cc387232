import { expect, it } from 'vitest';
import { SETTING_NAMES, type SettingName } from '../../protocol/cluster/charter/rule-settings.ts';
import { drawPlot as drawCrowds } from './crowds/draw/draw.ts';
import { siteTableOf } from './crowds/plot.ts';
import { drawPlot } from './rules/logins/draw.ts';
import { drawSettings } from './rules/settings.ts';
import { SeededDraws } from './world/random.ts';

const SEEDS = 200;

/** Each returns the rules that a world draws from a seed, and its sites if they have settings themselves. */
const WORLDS: readonly ((seed: number) => readonly object[])[] = [
  (seed) => drawSettings(new SeededDraws(seed)).editions.flat(),
  (seed) => drawPlot(seed).pages.map(({ rule }) => rule),
  (seed) => {
    const site = siteTableOf(drawCrowds(seed).setup);
    return [site, ...(site.rules as object[])];
  },
];

/** Why no world draws a setting. */
const UNDRAWN: { readonly [K in SettingName]?: string } = {
  originHost: 'The histories identify a site by the Host that its origin receives.',
  originTls: 'Virtual sockets encrypt nothing, and check no certificate.',
  originAuth: 'Secrets are files on the real disk, and no simulated origin checks a signature or a token.',
  publicUrl: 'It changes only the config.json of cargo, which no simulated origin has.',
  overflow:
    'It acts only while the link of a PoP is full, and simulated clients follow no redirect to another PoP.',
  keepRemoved: 'No oracle knows that a removed file may be served.',
  cors: 'No drawn client sends Origin or a preflight.',
  errorPages: 'The oracles compare each error with the one that the origin has sent.',
};

it('draws each setting of rules in some world, or lists it with a reason', () => {
  const rules = WORLDS.flatMap((draw) => Array.from({ length: SEEDS }, (_, seed) => draw(seed)).flat());
  const drawn = new Set(rules.flatMap((rule) => Object.keys(rule)));
  expect(SETTING_NAMES.filter((name) => !drawn.has(name)).sort()).toEqual(Object.keys(UNDRAWN).sort());
});

import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { memoized } from '../../protocol/core/memoized.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { presetNames, presetText } from './presets.ts';
import { readPreset } from './site-toml.ts';

/** Returns the rules of a preset in JSON, or an empty text if this release does not have it. */
const rulesOf = memoized((name) =>
  presetNames().includes(name) ? JSON.stringify(readPreset(name, presetText(name)).preset.rules) : '',
);

/** Names the sites for which a charter has copied other rules of a preset than this release has. */
export function* presetProblems(sites: readonly Pick<Site, 'id' | 'preset'>[]): Iterable<Problem> {
  for (const { id, preset } of sites)
    if (preset && !['', JSON.stringify(preset.rules)].includes(rulesOf(preset.name)))
      yield problem(
        'PRESET_OUTDATED',
        `the preset ${preset.name} has been corrected since it was signed for the site ${id}`,
        'run `presage apply operator/charter.toml` with the newest release',
        id,
      );
}

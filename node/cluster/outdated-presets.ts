import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { memoized } from '../../protocol/core/memoized.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { readPreset } from './preset-toml.ts';
import { presetNames, presetText } from './presets.ts';

/** Returns the rules of a preset in JSON, or an empty text if this release does not have it. */
const rulesOf = memoized((name) =>
  presetNames().includes(name) ? JSON.stringify(readPreset(name, presetText(name)).preset.rules) : '',
);

/** Names the sites for which a charter has copied other rules of a preset than this release has. */
export function* presetProblems(
  sites: readonly Pick<Site, 'id' | 'preset' | 'folders'>[],
): Iterable<Problem> {
  const uses = sites.flatMap(({ id, preset, folders = [] }) => [
    { id, preset, place: `the site ${id}` },
    ...folders.map((folder) => ({
      id,
      preset: folder.preset,
      place: `the folder ${folder.path} of the site ${id}`,
    })),
  ]);
  for (const { id, preset, place } of uses)
    if (preset && !['', JSON.stringify(preset.rules)].includes(rulesOf(preset.name)))
      yield problem(
        'PRESET_OUTDATED',
        `the preset ${preset.name} has been corrected since it was signed for ${place}`,
        'run `presage apply operator/charter.toml` with the newest release',
        id,
      );
}

import type { Site } from '../cluster/charter/charter.ts';
import type { Folder } from '../cluster/charter/folder.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import { SETTING_NAMES, SETTINGS, type Settings } from '../cluster/charter/rule-settings.ts';
import { capturesOf, comparablePath } from './patterns.ts';

// A public mirror has one host with many repositories, each of which needs its own origin and preset. A *folder* is
// shorthand for the rules that say so, and requests know only those rules.
//
// The folder /debian/ with the preset apt becomes the rule `folder/debian` for /debian/*, with the origin, and a copy of
// the preset in which */pool/* reads /debian/pool/* and /debian/*/pool/*. The origin gets /debian/pool/a.deb as
// /pool/a.deb, and the paths in its responses get the folder back (`locations.ts`, `indexes.ts`).
//
// - The site's rules and settings come before the folder's preset, as on any site. The site's own preset does not apply,
//   nor do the parameters that it drops (`keying.ts`).
// - What is meant for the site's origin, such as a password in `requestHeaders`, must not reach another. Such a setting
//   comes only from a rule whose `path` names the folder.
// - The rules of one folder mention no other, so adding a folder changes no config hash outside it.

type WithFolders = Pick<Site, 'folders'>;

/** The rules of a folder, in the two places that they take among those of the site. */
interface Expansion {
  readonly own: readonly Rule[];
  readonly ofPreset: readonly Rule[];
}

/** Returns the name of the rule with the settings of a folder. No rule of an operator has a slash in its name. */
export const folderRuleName = (path: string): string => `folder${path.slice(0, -1)}`;

/** Returns the folder of a canonical path. Code that has the path's rules reads `settings.folder` instead. */
export function folderAt({ folders }: WithFolders, path: string): Folder | undefined {
  if (!folders) return undefined;
  const comparable = comparablePath(path);
  return folders.find((folder) => comparable.startsWith(folder.path));
}

/** Like `folderAt`, for a canonical key. */
export const folderOfKey = (site: WithFolders, key: string): Folder | undefined =>
  site.folders && folderAt(site, key.slice(key.indexOf('/')));

/** Removes a folder from the start of a target, however that spells it. The rest keeps its spelling. */
export function withoutFolder(folder: Pick<Folder, 'path'> | undefined, target: string): string {
  if (!folder) return target;
  if (target.startsWith(folder.path)) return target.slice(folder.path.length - 1);
  return `/${capturesOf([[folder.path, '']], target)[0] ?? ''}`;
}

/** The inverse of `withoutFolder`. */
export const withFolder = (folder: Pick<Folder, 'path'> | undefined, target: string): string =>
  folder ? folder.path + target.slice(1) : target;

/** Returns the name of the preset that applies to a URL with these settings. */
export const presetOf = ({ preset }: Pick<Site, 'preset'>, { folder }: Settings): string | undefined =>
  folder ? folder.preset : preset?.name;

export const hasPreset = ({ preset, folders = [] }: Pick<Site, 'preset' | 'folders'>): boolean =>
  preset !== undefined || folders.some((folder) => folder.preset);

/** Whether a rule comes from the preset of the site or of a folder. */
export const isOfPreset = ({ preset }: Pick<Site, 'preset'>, rule: Rule): boolean =>
  rule.folder === undefined
    ? preset?.rules.includes(rule) === true
    : rule.name !== folderRuleName(rule.folder);

/** Whether the `path` of a rule names a folder, or something in it. */
export const namesFolder = ({ path = [] }: Rule, folder: string): boolean =>
  path.some((pattern) => pattern.startsWith(folder));

/** Whether a rule leads from the name of a folder to the folder, as from /debian to /debian/. */
export const isFolderRedirect = ({ name, location }: Rule): boolean => name === `folder${location}`;

const expansions = new WeakMap<Folder, Expansion>();

/** Returns the rules for which a folder stands. Memoized. */
export const expansionOf = (folder: Folder): Expansion =>
  expansions.getOrInsertComputed(folder, () => expand(folder));

/** The settings that only the rule with the origin can have. */
const OF_ORIGIN: readonly string[] = SETTING_NAMES.filter((name) => SETTINGS[name].belongsTo === 'origin');

function expand({ path: folder, settings, preset }: Folder): Expansion {
  const name = folderRuleName(folder);
  const general = preset?.rules.find((rule) => rule.name === preset.name) ?? {};
  const moved = Object.entries(general).flatMap(([key, value]) => {
    if (!OF_ORIGIN.includes(key)) return [];
    const stated = settings[key as keyof typeof settings];
    return [[key, typeof value === 'object' ? { ...value, ...(stated as object) } : (stated ?? value)]];
  });
  const ofPreset = (preset?.rules ?? []).flatMap(({ name: own, path, ...rest }) => {
    const kept = Object.entries(rest).filter(([key]) => !OF_ORIGIN.includes(key));
    if (!kept.some(([key]) => key in SETTINGS)) return [];
    return { name: `${name}/${own}`, folder, path: patternsIn(folder, path), ...Object.fromEntries(kept) };
  });
  return {
    own: [
      { name, folder, path: patternsIn(folder), ...settings, ...Object.fromEntries(moved) },
      { name: `${name}/`, path: [folder.slice(0, -1)], respond: 301, location: folder },
    ],
    ofPreset,
  };
}

/** Returns patterns that match a path in a folder exactly if `patterns` match it without the folder. */
function patternsIn(folder: string, patterns: readonly string[] = []): string[] {
  const all = patterns.every((entry) => entry[0] === '!') ? ['/*', ...patterns] : patterns;
  return all.flatMap((entry) => {
    const mark = entry[0] === '!' ? '!' : '';
    const pattern = entry.slice(mark.length);
    // A star before the first slash may match nothing, and that slash is then the end of the folder.
    const rests = pattern.startsWith('*/') ? [pattern.slice(2), pattern] : [pattern.replace(/^\//, '')];
    return rests.map((rest) => mark + folder + rest);
  });
}

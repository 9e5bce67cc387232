import * as v from 'valibot';
import { type Preset, presetSchema, type Rule, ruleNamed } from './rule.ts';
import { listOf, SETTINGS, type SettingName, textLike } from './rule-settings.ts';
import { watchIntervalMs, watchList } from './watch.ts';

/** A part of a site's URLs with an origin and a preset of its own. `protocol/sites/folders.ts` expands it into rules. */
export interface Folder {
  /** Begins and ends with a slash. No other folder of the site lies within it. */
  readonly path: string;
  /** As the operator wrote them, with `origin`. */
  readonly settings: Pick<Rule, SettingName>;
  /** The paths of these two begin at the folder. */
  readonly preset?: Preset;
  readonly watch?: readonly string[];
  readonly watchInterval?: number;
}

/** `Site.origin` of a site that has only folders. It stays the same while folders come and go, and is never dialed. */
export const NO_ORIGIN = 'http://no-origin.invalid';
/** Maximum number of folders of a site. */
export const FOLDERS_MAX = 256;

/** It has only characters that all clients spell alike, and that may be in the name of a rule. */
export const folderPath = v.pipe(
  textLike(
    /^(?=.{3,64}$)(?:\/\w[\w.-]*)+\/$/,
    'a path such as "/debian/", with a slash at both ends and at most 64 characters: names of letters, digits, underscores, dots and hyphens that begin with no dot or hyphen',
  ),
  v.check((path) => !path.startsWith('/_files/'), '/_files/ belongs to `fileHosts`; choose another path'),
);

export const folderWatchList = v.pipe(
  watchList,
  v.check(
    (entries) => entries.every((entry) => /^[!/*]/.test(entry)),
    'expected paths that begin at the folder, and no URL',
  ),
);

/** Returns a folder that lies within another or repeats it, and that other. */
export function overlapIn(paths: readonly string[]): [inner: string, outer: string] | undefined {
  const sorted = paths.toSorted();
  const at = sorted.findIndex((path, index) => index > 0 && path.startsWith(sorted[index - 1]!));
  return at < 0 ? undefined : [sorted[at]!, sorted[at - 1]!];
}

const unnamedRule = ruleNamed(v.optional(v.string()));

/** Schema of `Site.folders`. */
export const foldersSchema = v.pipe(
  listOf(
    v.strictObject({
      path: folderPath,
      settings: v.pipe(
        unnamedRule,
        v.check(
          (settings) => 'origin' in settings && Object.keys(settings).every((key) => key in SETTINGS),
          'settings with an origin',
        ),
      ),
      preset: v.exactOptional(presetSchema),
      watch: v.exactOptional(folderWatchList),
      watchInterval: v.exactOptional(watchIntervalMs),
    }),
    FOLDERS_MAX,
  ),
  v.check((folders) => overlapIn(folders.map(({ path }) => path)) === undefined, 'overlapping folders'),
);

import * as v from 'valibot';
import {
  type Folder,
  folderPath,
  folderWatchList,
  overlapIn,
} from '../../protocol/cluster/charter/folder.ts';
import { origins } from '../../protocol/cluster/charter/origin-settings.ts';
import { RULES_LENGTH_MAX } from '../../protocol/cluster/charter/rule.ts';
import { SETTING_ENTRIES, SETTING_NAMES, SETTINGS } from '../../protocol/cluster/charter/rule-settings.ts';
import { withAuthorities } from './origin-toml.ts';
import { withPages } from './page-toml.ts';
import { chosenPreset, DEFAULTS, impliedUrlOf, withPublicOrigin } from './preset-toml.ts';
import { picked, rulesIn, type Table } from './rule-toml.ts';
import { invalid, readTable, shownName } from './toml-issues.ts';
import { resolveTtl } from './ttl-alias.ts';

const WATCHING = { watch: v.exactOptional(folderWatchList), watchInterval: DEFAULTS.watchInterval };

/** A folder as an operator writes it in TOML. */
export const folderTable = v.strictObject({
  ...SETTING_ENTRIES,
  path: folderPath,
  origin: origins,
  preset: v.exactOptional(v.string()),
  ...WATCHING,
});

/** The keys of a site that concern only its own origin. */
const OF_OWN_ORIGIN = [
  'preset',
  ...SETTING_NAMES.filter((name) => SETTINGS[name].isForOneOrigin || SETTINGS[name].belongsTo === 'origin'),
];

/** Throws `CHARTER_INVALID` if a site that has only folders has a key that no folder inherits. */
export function checkOnlyFolders(site: Table, where: string): void {
  const [key] = Object.keys(picked(site, OF_OWN_ORIGIN));
  if (key)
    throw invalid(
      where,
      `${key} has no effect, because the site has no \`origin\`, and folders do not inherit it; write it on each folder that needs it`,
    );
}

/** Reads the `folders` of a site whose other keys are valid. Throws `CHARTER_INVALID` with the folder, the key and its value. */
export function readFolders(site: Table, directory: string, where: string): Folder[] {
  const folders = ((site.folders ?? []) as Table[]).map((table, at) => {
    const name = typeof table.path === 'string' ? shownName(table.path) : at + 1;
    return readFolder(table, site, directory, `${where}, folder ${name}`);
  });
  const [inner, outer] = overlapIn(folders.map(({ path }) => path)) ?? [];
  if (inner)
    throw invalid(
      `${where}, folder ${inner}`,
      inner === outer
        ? 'two folders have this path; for several origins, give one of them a list in `origin`'
        : `it lies within the folder ${outer}; choose another path, or write a rule with this \`path\` and its \`origin\``,
    );
  const { length } = JSON.stringify(folders);
  if (length > RULES_LENGTH_MAX)
    throw invalid(where, `the folders have ${length} characters, at most ${RULES_LENGTH_MAX}`);
  return folders;
}

function readFolder(written: Table, site: Table, directory: string, where: string): Folder {
  const stated = withPages(resolveTtl(written, where), directory, where);
  const { path } = readTable(folderTable, stated, where);
  if (stated.preset === 'oci')
    throw invalid(
      where,
      'preset = "oci": clients look for a registry at /v2/ of its host, so give it a site of its own',
    );
  const { preset, defaults, forOrigin } = chosenPreset(stated, where);
  // `normalise` holds for a whole site, but `key.query` can drop the same parameters in one folder.
  const dropped = (defaults.normalise as { dropParameters?: string[] } | undefined)?.dropParameters;
  const table = {
    ...(['cargo', 'npm'].includes(preset?.name ?? '') && impliedUrlOf(site)),
    ...withPublicOrigin(stated, forOrigin),
    ...(dropped && { key: { query: dropped.map((name) => `!${name}`), ...(stated.key as object) } }),
  };
  const [{ name: _, ...settings } = { name: '' }] = rulesIn(table, SETTING_NAMES, where).map((rule) =>
    withAuthorities(rule, directory, where),
  );
  const isUnwatched = (site.watch as unknown[] | undefined)?.length === 0;
  const inherited = picked(site, isUnwatched ? ['watch', 'watchInterval'] : ['watchInterval']);
  const { watch = [], watchInterval } = readTable(
    v.object(WATCHING),
    { ...defaults, ...inherited, ...stated },
    where,
  );
  return {
    path,
    // In a fixed order, so that an exported charter is signed with the same bytes.
    settings: Object.fromEntries(Object.entries(settings).sort(([a], [b]) => (a < b ? -1 : 1))),
    ...(preset && { preset }),
    ...(watch.length > 0 && { watch }),
    ...(watchInterval !== undefined && { watchInterval }),
  };
}

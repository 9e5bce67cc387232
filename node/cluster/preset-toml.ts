import { parse } from 'smol-toml';
import * as v from 'valibot';
import { type Preset, SITE_RULE } from '../../protocol/cluster/charter/rule.ts';
import {
  duration,
  listOf,
  SETTING_ENTRIES,
  SETTING_NAMES,
  textLike,
} from '../../protocol/cluster/charter/rule-settings.ts';
import { watchIntervalMs, watchList } from '../../protocol/cluster/charter/watch.ts';
import { presetNames, presetText } from './presets.ts';
import { picked, RULES, rulesIn, type Table } from './rule-toml.ts';
import { readTable } from './toml-issues.ts';

/** Keys of a site that a preset may have too, and that rules cannot. */
export const DEFAULTS = {
  normalise: v.optional(
    v.strictObject({
      dropParameters: v.optional(listOf(textLike(/^.{1,128}$/s, 'a name of 1 to 128 characters')), []),
      sortParameters: v.optional(v.boolean(), false),
      ignoreQuery: v.optional(v.boolean(), false),
    }),
    {},
  ),
  prefetch: v.exactOptional(v.boolean()),
  watch: v.exactOptional(watchList),
  watchInterval: v.exactOptional(v.pipe(duration, watchIntervalMs)),
};

/** Settings that a site gets if it has the public origin with this host name, and does not state them itself. */
const forOrigin = v.exactOptional(v.record(v.string(), v.strictObject(SETTING_ENTRIES)));
const presetTable = v.strictObject({ ...RULES, ...DEFAULTS, forOrigin });

interface ReadPreset {
  readonly preset: Preset;
  /** Its keys that rules cannot have. */
  readonly defaults: Table;
  readonly forOrigin: Readonly<Record<string, Table>> | undefined;
}

/** Reads the file of a preset. Throws `CHARTER_INVALID`. */
export function readPreset(name: string, text: string): ReadPreset {
  const table = parse(text);
  const where = `preset ${name}`;
  readTable(presetTable, table, where);
  const rules = rulesIn(table, SETTING_NAMES, where).map((own) => ({
    ...own,
    name: own.name === SITE_RULE ? name : `${name}/${own.name}`,
  }));
  return {
    preset: { name, rules },
    defaults: picked(table, Object.keys(DEFAULTS)),
    forOrigin: table.forOrigin as ReadPreset['forOrigin'],
  };
}

/** Reads the preset that a site or folder names, if any. Throws `CHARTER_INVALID`. */
export function chosenPreset(
  table: Table,
  where: string,
): Partial<ReadPreset> & Pick<ReadPreset, 'defaults'> {
  if (table.preset === undefined) return { defaults: {} };
  const { preset } = readTable(v.object({ preset: v.picklist(presetNames()) }), table, where);
  return readPreset(preset, presetText(preset));
}

/**
 * Adds to a site or folder what its preset knows about a public origin. Only such a site thus uses `fileHosts`, which earlier
 * releases cannot read, and not with an empty list.
 */
export function withPublicOrigin(table: Table, forOrigin: ReadPreset['forOrigin'] = {}): Table {
  const names = [table.origin].flat().map((url) => URL.parse(String(url))?.hostname);
  const [name, known = {}] = Object.entries(forOrigin).find(([one]) => names.includes(one)) ?? [];
  // Take only the file hosts if the list has another server, whose Host must stay as it is.
  const fitting = names.every((one) => one === name) ? known : picked(known, ['fileHosts']);
  const { fileHosts = [], ...rest }: Table = { ...fitting, ...table };
  return (fileHosts as unknown[]).length === 0 ? rest : { ...rest, fileHosts };
}

/** Returns the `publicUrl` that a site does not state. With a certificate of its own, it has HTTPS under its name. */
export function impliedUrlOf({ hosts, certificate, publicUrl }: Table): Table {
  const [host = '*'] = hosts as string[];
  return certificate !== undefined && publicUrl === undefined && host !== '*'
    ? { publicUrl: `https://${host}` }
    : {};
}

import { parse } from 'smol-toml';
import * as v from 'valibot';
import { type Site, VERIFY_RULES } from '../../protocol/cluster/charter/charter.ts';
import { OWN_HOST, origins } from '../../protocol/cluster/charter/origin-settings.ts';
import {
  type Preset,
  RULES_LENGTH_MAX,
  RULES_MAX,
  type Rule,
  ruleNamed,
  SITE_RULE,
} from '../../protocol/cluster/charter/rule.ts';
import {
  clientAddress,
  duration,
  listOf,
  SETTING_ENTRIES,
  SETTING_NAMES,
  textLike,
} from '../../protocol/cluster/charter/rule-settings.ts';
import { HOSTS_MAX } from '../../protocol/cluster/charter/size.ts';
import { watchIntervalMs, watchList } from '../../protocol/cluster/charter/watch.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { isAddress } from '../../protocol/core/networks.ts';
import { alwaysActs } from '../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../protocol/sites/effective-rules.ts';
import { folderOf } from '../../protocol/sites/file-hosts.ts';
import { certificateKeys } from './acme-toml.ts';
import { checkRoutes, withAuthorities } from './origin-toml.ts';
import { withPages } from './page-toml.ts';
import { presetNames, presetText } from './presets.ts';
import { invalid, readTable } from './toml-issues.ts';
import { resolveTtl } from './ttl-alias.ts';

type Table = Readonly<Record<string, unknown>>;

/** A `[[sites]]` table as a site. Its secrets are still as written, because omitted ones come from the operator's key. */
export interface WrittenSite extends Omit<Site, 'secret' | 'accessKeys'> {
  readonly secret?: string;
  readonly accessKeys?: readonly WrittenAccessKey[];
}

export type WrittenAccessKey = v.InferOutput<typeof accessKey>;

const name = (expected: string) => textLike(/^.{1,253}$/s, expected);
const hex32 = textLike(/^[0-9a-fA-F]{64}$/, '64 hex digits');
const keyId = textLike(/^[\w.-]{1,32}$/, 'an id of 1 to 32 letters, digits, dots, underscores and hyphens');
const accessKey = v.union(
  [
    keyId,
    v.strictObject({ id: keyId, secret: textLike(/^([0-9a-fA-F]{2}){32,64}$/, '64 to 128 hex digits') }),
    v.strictObject({ id: keyId, publicKey: hex32 }),
  ],
  'expected an id in quotes, { id, secret } or { id, publicKey }',
);

const ruleName = v.pipe(
  textLike(
    /^[a-z][\w.-]{0,39}$/i,
    'a letter, then at most 39 letters, digits, dots, underscores and hyphens',
  ),
  v.check(
    (text) => text !== SITE_RULE,
    'this name stands for the settings on the site itself; choose another',
  ),
);
const TRIAL = { trial: v.exactOptional(v.boolean()) };
const rule = ruleNamed(v.optional(ruleName), TRIAL);

/** Keys of a site that a preset may have too, and that rules cannot. */
const DEFAULTS = {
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

/** Keys that become fields of `Site`. The other settings become a rule. */
const FIELDS = {
  id: textLike(
    /^[a-z0-9][a-z0-9._-]{0,63}$/,
    'at most 64 lower-case letters, digits, dots, underscores and hyphens',
  ),
  hosts: listOf(
    textLike(/^(\*|[a-z0-9._-]{1,253})$/, 'a host name in lower case without scheme and port, or "*"'),
    HOSTS_MAX,
  ),
  origin: v.lazy((raw) =>
    Array.isArray(raw)
      ? v.pipe(
          origins,
          v.transform(([first = '']) => first),
        )
      : textLike(/^https?:\/\/[^\s/?#]+/, 'a URL that starts with http:// or https://, or a list of them'),
  ),
  originHost: v.exactOptional(name('a host name')),
  ...DEFAULTS,
  originPrice: v.exactOptional(duration),
  secret: v.exactOptional(hex32),
  allow: v.optional(listOf(name('the name of a PoP, or "*"'), 1024), ['*']),
  verify: v.exactOptional(v.picklist(VERIFY_RULES)),
  ...certificateKeys,
  httpsRedirect: v.exactOptional(v.boolean()),
  clientAddress: v.exactOptional(clientAddress),
  ownAddress: v.exactOptional(
    v.custom<string | false>(
      (raw) => raw === false || (typeof raw === 'string' && isAddress(raw)),
      'expected an IP address in quotes, such as "192.0.2.7", or false to state none',
    ),
  ),
  shareCookies: v.exactOptional(v.boolean()),
  warm: v.exactOptional(v.boolean()),
  dnsPops: v.exactOptional(v.picklist([1, 2])),
  spotChecks: v.exactOptional(v.boolean()),
  private: v.optional(v.boolean(), false),
  accessKeys: v.exactOptional(listOf(accessKey, 16)),
  shield: v.optional(v.picklist(['auto', 'home', 'off']), 'auto'),
  cutOff: v.optional(v.picklist(['serve-stale', 'revalidate']), 'serve-stale'),
  zone: v.exactOptional(name('the name of a DNS zone')),
};

const RULES = { ...SETTING_ENTRIES, rules: v.optional(listOf(rule, RULES_MAX), []) };
/** Settings that a site gets if it has the public origin with this host name, and does not state them itself. */
const forOrigin = v.exactOptional(v.record(v.string(), v.strictObject(SETTING_ENTRIES)));
const presetTable = v.strictObject({ ...RULES, ...DEFAULTS, forOrigin });
/** A site as an operator writes it in TOML. */
export const siteTable = v.strictObject({
  ...RULES,
  ...FIELDS,
  ...TRIAL,
  preset: v.exactOptional(v.string()),
});
const presetChoice = () => v.object({ preset: v.exactOptional(v.picklist(presetNames())) });
const NO_PRESET: Partial<ReadPreset> & Pick<ReadPreset, 'defaults'> = { defaults: {} };

/**
 * Reads a `[[sites]]` table, with the preset that it names. Throws `CHARTER_INVALID` with the site, the rule, the key
 * and its value. `position` counts from 0, and names a site without an id. Files are relative to `directory`.
 */
export function readSite(written: Table, position = 0, directory = '.'): WrittenSite {
  const whole = readAsLive(written, position, directory);
  const isPresetShadowed = written.trial === true;
  if (isPresetShadowed && !whole.preset)
    throw invalid(
      `site ${whole.id}`,
      'trial = true: on a site, it applies to the preset; add a `preset`, or move it into a rule',
    );
  const { preset: _, ...withoutPreset } = written;
  const { rules: all = [], ...site } = isPresetShadowed
    ? readAsLive(withoutPreset, position, directory)
    : whole;
  const marked = (all as (Rule & { trial?: boolean })[]).map(({ trial, ...own }, at) => ({ trial, own, at }));
  const rules = marked.filter(({ trial }) => !trial).map(({ own }) => own);
  const tried = marked.filter(({ trial }) => trial);
  const live = { ...site, ...(rules.length > 0 && { rules }) };
  if (tried.length === 0 && !isPresetShadowed) return live;
  checkRoutes(live, `site ${site.id}`);
  const ofPreset = isPresetShadowed && whole.preset && { preset: whole.preset, normalise: whole.normalise };
  return {
    ...live,
    trial: { rules: tried.map(({ own }) => own), positions: tried.map(({ at }) => at), ...ofPreset },
  };
}

/** Reads a site as if nothing were in shadow mode. Its rules keep that key. */
function readAsLive(written: Table, position: number, directory: string): WrittenSite {
  const whole = withMoreRules(written);
  // Only a private site uses access keys, so nothing in those of another one can be wrong.
  const { accessKeys: _, ...withoutKeys } = whole;
  const given = whole.private === true ? whole : withoutKeys;
  const where = `site ${v.is(FIELDS.id, given.id) ? given.id : position + 1}`;
  // Checking each of far too many rules would take seconds.
  if (Array.isArray(given.rules) && given.rules.length > RULES_MAX)
    throw invalid(where, `it has ${given.rules.length} rules, and may have at most ${RULES_MAX}`);
  const stated = withPages(resolveTtl(given, where), directory, where);
  readTable(siteTable, stated, where);
  const chosen = stated.preset === undefined ? undefined : readTable(presetChoice(), stated, where).preset;
  const { preset, defaults, forOrigin } =
    chosen === undefined ? NO_PRESET : readPreset(chosen, presetText(chosen));
  const table = withFileHosts(stated, forOrigin);
  const normalise = { ...(defaults.normalise as Table), ...(table.normalise as Table) };
  const {
    originHost,
    clientAddress: address,
    watch = [],
    ...fields
  } = readTable(v.object(FIELDS), { ...defaults, ...table, normalise }, where);
  const onSite = SETTING_NAMES.filter((setting) => !(setting in FIELDS));
  // Every release reads one origin and a fixed `originHost`. Anything else needs the order of the rules.
  const isList = Array.isArray(table.origin) && table.origin.length > 1;
  const isHostRuled = isList || preset !== undefined || originHost === OWN_HOST;
  if (isList) onSite.push('origin');
  if (isHostRuled) onSite.push('originHost');
  if (address === 'passed') onSite.push('clientAddress');
  const rules = rulesIn(table, onSite, where).map((own) => withAuthorities(own, directory, where));
  const site = {
    ...fields,
    id: fields.id as SiteId,
    ...(originHost !== undefined && !isHostRuled && { originHost }),
    ...(typeof address === 'boolean' && { clientAddress: address }),
    ...(watch.length > 0 && { watch }),
    ...(rules.length > 0 && { rules }),
    ...(preset && { preset }),
  };
  checkRoutes(site, where);
  // Drop the preset's file hosts if the rules allow only the index, or no client could follow its links.
  if (table.fileHosts && !stated.fileHosts && refusesFiles(site))
    return readAsLive({ ...written, fileHosts: [] }, position, directory);
  const isOwn = (url: URL | null) => !url || site.hosts.includes('*') || site.hosts.includes(url.hostname);
  const foreign = watch.find((entry) => !isOwn(URL.parse(entry)));
  if (foreign)
    throw invalid(
      where,
      `watch = ${JSON.stringify(foreign)}: expected a path, or a URL with one of \`hosts\``,
    );
  return site;
}

/**
 * Adds what the preset knows about a public origin. Only such a site thus uses `fileHosts`, which earlier releases cannot read,
 * and not with an empty list.
 */
function withFileHosts(table: Table, forOrigin: ReadPreset['forOrigin'] = {}): Table {
  const names = [table.origin].flat().map((url) => URL.parse(String(url))?.hostname);
  const [name, known = {}] = Object.entries(forOrigin).find(([one]) => names.includes(one)) ?? [];
  // Take only the file hosts if the list has another server, whose Host must stay as it is.
  const fitting = names.every((one) => one === name) ? known : picked(known, ['fileHosts']);
  const { fileHosts = [], ...rest }: Table = { ...fitting, ...table };
  if ((fileHosts as unknown[]).length === 0) return rest;
  // With a certificate of its own, the site is known to have HTTPS under its name.
  const [host = '*'] = table.hosts as string[];
  const isKnown = table.preset === 'cargo' && table.certificate !== undefined && host !== '*';
  return { ...(isKnown && { publicUrl: `https://${host}` }), ...rest, fileHosts };
}

/** Whether rules that are not in shadow mode respond to every request for the folders of the file hosts. */
function refusesFiles({ hosts, rules = [] }: Pick<Site, 'hosts' | 'rules'>): boolean {
  const live = { rules: rules.filter((own: Rule & { trial?: boolean }) => !own.trial) };
  return hosts.every((host) => {
    const { fileHosts = [] } = effectiveRulesOf(live, host, '/').settings;
    const folders = fileHosts.map((server) => `${folderOf(server)}/`);
    return folders.every((path) =>
      alwaysActs({ ...effectiveRulesOf(live, host, path), bypassers: [] }, path),
    );
  });
}

/** TOML cannot add a table to `rules = [ … ]`, so `moreRules` continues that list. */
function withMoreRules(table: Table): Table {
  const { rules = [], moreRules, ...rest } = table;
  return Array.isArray(rules) && Array.isArray(moreRules)
    ? { ...rest, rules: [...rules, ...moreRules] }
    : table;
}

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

/** Returns the checked rules of a table with their names, and then one rule with its `settings`, if it has any. */
function rulesIn(table: Table, settings: readonly string[], where: string): Rule[] {
  const rules = ((table.rules ?? []) as Table[]).map((own, at) => ({ name: `rule-${at + 1}`, ...own }));
  const names = new Set<string>();
  const twice = rules.find(({ name }) => names.size === names.add(name).size);
  if (twice) throw invalid(where, `two rules have the name ${twice.name}`);
  const outside = picked(table, settings);
  if (Object.keys(outside).length > 0) {
    readTable(rule, outside, where);
    rules.push({ name: SITE_RULE, ...outside });
  }
  const text = JSON.stringify(rules);
  if (text.length > RULES_LENGTH_MAX)
    throw invalid(where, `the rules have ${text.length} characters, at most ${RULES_LENGTH_MAX}`);
  // Plain data, as the charter's document returns it.
  return JSON.parse(text);
}

const picked = (table: Table, keys: readonly string[]): Table =>
  Object.fromEntries(Object.entries(table).filter(([key]) => keys.includes(key)));

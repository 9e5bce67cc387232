import { isDeepStrictEqual } from 'node:util';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { type Folder, NO_ORIGIN } from '../../../protocol/cluster/charter/folder.ts';
import { type Preset, type Rule, SITE_RULE } from '../../../protocol/cluster/charter/rule.ts';
import { candidateOf, markedRules } from '../../../protocol/sites/shadow-rules.ts';
import { inlineToml } from '../../cluster/toml-issues.ts';
import { printDuration } from '../../config/units.ts';

/** One thing that differs between two charters. Values are in TOML, and never show a secret. */
export interface Difference {
  /** Such as `site www, rule admin`; empty for the charter itself. */
  readonly where: string;
  /** Empty if the whole site, folder or rule is new or removed. */
  readonly key: string;
  /** Null if it is not set. */
  readonly from: string | null;
  readonly to: string | null;
}

type Table = Readonly<Record<string, unknown>>;

/** Maximum length of a value, characters. */
const SHOWN_MAX = 400;
/** Keys whose values are in ms. */
const DURATIONS = ['epoch', 'horizon', 'originPrice', 'watchInterval'];
/** Lists of which only the new and the removed entries are shown, if they are long. */
const LIST_MAX = 8;

/** Lists all that differs between two charters, except their versions and the order of their sites. */
export function differencesOf(before: Charter, after: Charter): Difference[] {
  const ids = new Set([...after.sites, ...before.sites].map(({ id }) => id));
  const [old, next] = [before, after].map(({ sites }) => new Map(sites.map((site) => [site.id, site])));
  return [
    ...compare('', generalOf(before), generalOf(after)),
    ...[...ids].flatMap((id) => compareSites(`site ${id}`, old?.get(id), next?.get(id))),
  ];
}

function generalOf({
  version: _version,
  sites: _sites,
  epochMs,
  horizonMs,
  hours = [],
  ...rest
}: Charter): Table {
  const byRegion = Object.fromEntries(hours.map(({ region, ...times }) => [region, times]));
  return { ...rest, epoch: epochMs, horizon: horizonMs, hours: byRegion };
}

/** Returns the keys of a site as the operator writes them. */
function keysOf({ id: _id, rules = [], preset, trial, folders: _folders, ...fields }: Site): Table {
  const { name: _name, ...settings } = rules.find(({ name }) => name === SITE_RULE) ?? {};
  // These values mean the same as an absent key.
  const defaults = {
    clientAddress: true,
    shareCookies: false,
    warm: true,
    spotChecks: true,
    dnsPops: 1,
    httpsRedirect: false,
  };
  return {
    ...defaults,
    certificateNames: [],
    ...fields,
    ...(fields.origin === NO_ORIGIN && { origin: undefined }),
    ...settings,
    preset: (preset ?? trial?.preset)?.name,
    trial: trial?.preset && true,
  };
}

function compareSites(where: string, old: Site | undefined, next: Site | undefined): Difference[] {
  const own = (site: Site | undefined) =>
    site ? markedRules(site, candidateOf(site).rules ?? []).filter(({ name }) => name !== SITE_RULE) : [];
  if (!old || !next) {
    const summary = (site: Site | undefined) => {
      const { hosts, origin, preset } = site ? keysOf(site) : ({} as Table);
      return site ? shown('', { hosts, origin, ...(preset !== undefined && { preset }) }) : null;
    };
    return [
      { where, key: '', from: summary(old), to: summary(next) },
      ...compareFolders(where, [], next?.folders),
      ...compareRules(where, [], own(next)),
    ];
  }
  return [
    ...compare(where, keysOf(old), keysOf(next)),
    ...compareRules(where, own(old), own(next)),
    ...comparePresets(where, old.preset, next.preset),
    ...compareFolders(where, old.folders, next.folders),
  ];
}

/** A preset is copied into a charter, so a newer release can change it. */
const comparePresets = (where: string, old: Preset | undefined, next: Preset | undefined): Difference[] =>
  old && old.name === next?.name ? compareRules(where, old.rules, next.rules) : [];

function compareFolders(
  site: string,
  old: readonly Folder[] = [],
  next: readonly Folder[] = [],
): Difference[] {
  const keysIn = ({ settings, preset, watch, watchInterval }: Folder) => ({
    ...settings,
    preset: preset?.name,
    watch,
    watchInterval,
  });
  const summary = (folder: Folder | undefined) =>
    folder ? shown('', { ...folder.settings, preset: folder.preset?.name }) : null;
  return [...new Set([...next, ...old].map(({ path }) => path))].flatMap((path) => {
    const where = `${site}, folder ${path}`;
    const [from, to] = [old, next].map((folders) => folders.find((folder) => folder.path === path));
    if (!from || !to) return { where, key: '', from: summary(from), to: summary(to) };
    return [...compare(where, keysIn(from), keysIn(to)), ...comparePresets(where, from.preset, to.preset)];
  });
}

function compareRules(site: string, old: readonly Rule[], next: readonly Rule[]): Difference[] {
  const byName = (rules: readonly Rule[]) => new Map(rules.map((rule) => [rule.name, rule]));
  const [before, after] = [byName(old), byName(next)];
  const differences = [...new Set([...after.keys(), ...before.keys()])].flatMap((name): Difference[] => {
    const where = `${site}, rule ${name}`;
    const [from, to] = [before.get(name), after.get(name)];
    if (from && to) return compare(where, from, to);
    const whole = (rule: Rule | undefined) => (rule ? shown('', { ...rule, name: undefined }) : null);
    return [{ where, key: '', from: whole(from), to: whole(to) }];
  });
  const from = [...before.keys()].filter((name) => after.has(name));
  const to = [...after.keys()].filter((name) => before.has(name));
  return [...differences, ...compare(site, { 'order of rules': from }, { 'order of rules': to })];
}

const isTable = (value: unknown): value is Table =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof Uint8Array);

function compare(where: string, old: Table, next: Table, prefix = ''): Difference[] {
  return [...new Set([...Object.keys(next), ...Object.keys(old)])].flatMap((name): Difference[] => {
    const [key, from, to] = [`${prefix}${name}`, old[name], next[name]];
    if (isDeepStrictEqual(from, to)) return [];
    if (isTable(from) && isTable(to)) return compare(where, from, to, `${key}.`);
    if (Array.isArray(from) && Array.isArray(to) && Math.max(from.length, to.length) > LIST_MAX)
      return [{ where, key, from: surplusOf(key, from, to), to: surplusOf(key, to, from) }];
    const [was, is] = [shown(key, from), shown(key, to)];
    return [{ where, key, from: was, to: was === is ? `${is} (changed)` : is }];
  });
}

/** Shows the entries of a long list that `other` lacks. */
function surplusOf(key: string, list: readonly unknown[], other: readonly unknown[]): string {
  const known = new Set(other.map((entry) => JSON.stringify(entry)));
  const own = list.filter((entry) => !known.has(JSON.stringify(entry))).map((entry) => shown(key, entry));
  return `[${['…', ...own].join(', ')}]`.slice(0, SHOWN_MAX);
}

function shown(key: string, value: unknown): string | null {
  if (value === undefined) return null;
  const text = inlineToml(
    DURATIONS.includes(key) ? printDuration(Number(value)) : withoutSecrets(key, value),
  );
  return text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}…` : text;
}

/** The output of `apply` ends up in the logs of CI. A fixed request header is often a password for the origin. */
function withoutSecrets(key: string, value: unknown): unknown {
  if (value instanceof Uint8Array || (/(^|\.)requestHeaders\./.test(key) && typeof value === 'string'))
    return '…';
  if (Array.isArray(value)) return value.map((entry) => withoutSecrets(key, entry));
  if (!isTable(value)) return value;
  const entries = Object.entries(value).filter(([, entry]) => entry !== undefined);
  return Object.fromEntries(entries.map(([name, entry]) => [name, withoutSecrets(`${key}.${name}`, entry)]));
}

import { isDeepStrictEqual } from 'node:util';
import { stringify } from 'smol-toml';
import { LETS_ENCRYPT } from '../../protocol/cluster/charter/acme.ts';
import type { Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import { type Folder, NO_ORIGIN } from '../../protocol/cluster/charter/folder.ts';
import { type Rule, SITE_RULE } from '../../protocol/cluster/charter/rule.ts';
import { COMMITTEE_SIZE } from '../../protocol/cluster/charter/terms.ts';
import { printDuration, printSize } from '../config/units.ts';
import { FIRST_ACCESS_KEY } from './delegated-secrets.ts';
import { presetNames } from './presets.ts';
import { picked } from './rule-toml.ts';
import { readSite } from './site-toml.ts';

// Turns a signed charter back into TOML, for an operator who has lost the file. It is the reverse of `charter-toml.ts`
// and `site-toml.ts`, and omits whatever they would fill in. Secrets are omitted too: they stay in `inherited.export`.

type Table = Record<string, unknown>;

/** The TOML of a charter, and the files with certificate authorities that it names. */
export interface CharterSource {
  readonly toml: string;
  readonly files: ReadonlyMap<string, string>;
}

export function sourceOf(charter: Charter): CharterSource {
  const {
    version: _,
    cluster: __,
    epochMs,
    horizonMs,
    hours = [],
    nearest = false,
    acme,
    sites,
    ...rest
  } = charter;
  const files = new Map<string, string>();
  const fileOf = (text: string) => {
    const name = [...files].find(([, known]) => known === text)?.[0] ?? `origin-ca-${files.size + 1}.crt`;
    files.set(name, text);
    return name;
  };
  const table = {
    ...rest,
    epoch: printDuration(epochMs),
    horizon: printDuration(horizonMs),
    nearest,
    hours: Object.fromEntries(hours.map((one) => [one.region, hoursOf(one)])),
    acme: acme && { acceptTerms: true, ...without(acme, { directory: LETS_ENCRYPT }) },
    sites: sites.map((site) => siteOf(site, fileOf)),
  };
  const defaults = {
    ...{ epoch: '30s', horizon: '2h', committee: COMMITTEE_SIZE, defaultRegion: charter.regions[0] },
    ...{ distances: {}, countries: {}, networks: [], hours: {}, sites: [] },
  };
  return { toml: stringify(without(table, defaults)), files };
}

/** Returns the keys that have another value than in `defaults`. */
const without = (table: object, defaults: object): Table =>
  Object.fromEntries(
    Object.entries(table).filter(
      ([key, value]) => value !== undefined && !isDeepStrictEqual(value, Object(defaults)[key]),
    ),
  );

function hoursOf({
  timeZone,
  offPeak,
  peakBudget,
  offPeakBudget,
}: NonNullable<Charter['hours']>[number]): Table {
  const time = (minute: number) =>
    [Math.floor(minute / 60), minute % 60].map((part) => String(part).padStart(2, '0')).join(':');
  const rate = (bytes: number | null) => (bytes === null ? undefined : `${printSize(bytes)}/s`);
  const windows = offPeak.map((window) => window.map(time).join('-'));
  const table = {
    timeZone,
    offPeak: windows,
    peakBudget: rate(peakBudget),
    offPeakBudget: rate(offPeakBudget),
  };
  return without(table, { timeZone: 'UTC', offPeak: [] });
}

function siteOf(site: Site, fileOf: (certificates: string) => string): Table {
  const {
    id,
    hosts,
    origin,
    secret: _,
    accessKeys,
    rules = [],
    preset,
    trial,
    normalise,
    folders = [],
    ...fields
  } = site;
  const name = (trial?.preset ?? preset)?.name;
  const first = { id, hosts, origin, ...presetKey(name) };
  const defaults = readSite(first);
  const written = ({ name, originTls, ...rule }: Rule): Table => {
    const tls = originTls as { ca?: string } | undefined;
    return { name, ...rule, ...(tls && { originTls: { ...tls, ...(tls.ca && { ca: fileOf(tls.ca) }) } }) };
  };
  const all = rules.map(written);
  for (const [at, rule] of trial?.rules.entries() ?? [])
    all.splice(trial?.positions[at] ?? 0, 0, { ...written(rule), trial: true });
  const { name: __, ...onSite } = all.find((rule) => rule.name === SITE_RULE) ?? {};
  const listed = all.filter((rule) => rule.name !== SITE_RULE);
  const further = {
    ...without({ watch: [], ...fields }, { watch: [], ...defaults }),
    originPrice: duration(site.originPrice),
    watchInterval: site.watchInterval === defaults.watchInterval ? undefined : duration(site.watchInterval),
    trial: trial?.preset && true,
    normalise: without(trial?.normalise ?? normalise, defaults.normalise),
    accessKeys: accessKeys?.map((key) => key.id),
    ...withoutFileHosts(defaults.rules?.[0]),
    ...onSite,
    rules: listed.map((rule, at) => without(rule, { name: `rule-${at + 1}` })),
  };
  const table = {
    ...without(first, { origin: NO_ORIGIN }),
    ...without(further, { normalise: {}, accessKeys: [FIRST_ACCESS_KEY], rules: [] }),
  };
  const folderOf = ({ path, settings, preset: own, watch = [], watchInterval }: Folder): Table => {
    const start = { path, origin: settings.origin, ...presetKey(own?.name) };
    const [usual] = readSite({ id, hosts, ...picked(table, ['watch', 'watchInterval']), folders: [start] })
      .folders!;
    const { name: ___, ...stated } = written({ name: path, ...settings });
    return {
      ...start,
      ...withoutFileHosts(usual?.settings),
      ...stated,
      ...without(
        { watch, watchInterval: duration(watchInterval) },
        { watch: usual?.watch ?? [], watchInterval: duration(usual?.watchInterval) },
      ),
    };
  };
  return { ...table, ...(folders.length > 0 && { folders: folders.map(folderOf) }) };
}

const duration = (ms: number | undefined) => (ms === undefined ? undefined : printDuration(ms));

const presetKey = (name: string | undefined): Table =>
  name && presetNames().includes(name) ? { preset: name } : {};

/** Switches off the file hosts that a preset would add. Those that the charter has take their place. */
const withoutFileHosts = (usual: Pick<Rule, 'fileHosts'> | undefined): Table =>
  usual?.fileHosts ? { fileHosts: [] } : {};

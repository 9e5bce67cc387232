import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { OwnAudience } from '../../../protocol/sites/audience.ts';
import { previewCharter, SITE_KEYS } from '../../cluster/standalone.ts';
import { type Config, type ConfigSources, flatten, loadConfig } from '../../config/config.ts';
import { DEFAULT_SITE_KEYS, SERVICE, SERVICE_SOURCES } from '../../config/implied.ts';
import { CHARTER_TABLES, type ConfigPath, flagOf, PATHS, specOf, variableOf } from '../../config/keys.ts';
import { httpListeners, mayHaveProxy } from '../../config/listeners.ts';
import { refusal } from './system.ts';

// Decides what `start --service` writes into the service's file. Flags are merged into the earlier settings, so a
// command can contradict what an earlier one has left, or what the cluster has fixed since. It is refused then.

type Table = Record<string, unknown>;

/** The certificate and charter of a PoP that has joined a cluster, or is about to. */
export interface Member {
  readonly own: Certificate;
  readonly charter: Charter;
}

export interface Settings {
  /** The new content of the file. */
  readonly table: Table;
  /** The settings in effect that the command has not named, as `key = value`. */
  readonly kept: readonly string[];
}

/** Keys that a member takes from its certificate. */
const CERTIFIED: readonly ConfigPath[] = ['name', 'region', 'address'];
/** Keys that have no effect on a member. */
const OF_CLUSTER: readonly ConfigPath[] = [...CERTIFIED, ...SITE_KEYS, 'epoch.length'];

/** Returns a configuration that locates the PoP, or that in `dataDir`. The other settings may not be valid yet. */
export function placeOf(written: Table, sources: ConfigSources, dataDir?: string): Config {
  const table: Table = {};
  for (const [key, value] of [...flatten(written), ...givenValues(sources)])
    if (/^(?:dataDir$|cluster\.)/.test(key)) setKey(table, key, value);
  return loadConfig({ ...SERVICE_SOURCES, table, flags: { 'data-dir': dataDir } });
}

/** Merges the flags and variables in `sources` into `written`. Changes no file. Throws `CONFIG_INVALID`. */
export function decideSettings(written: Table, sources: ConfigSources, member?: Member): Settings {
  const before = flatten(written);
  const given = givenValues(sources);
  if (member) for (const [key, raw] of given) refuseIgnored(key, raw, before.get(key), member);
  const all = new Map([...before, ...given]);
  const isIgnored = (key: string) =>
    member !== undefined && [...OF_CLUSTER, ...CHARTER_TABLES].includes(key.replace(/^acme\..*/, 'acme'));
  const table = structuredClone(written);
  for (const [key, raw] of given) if (!isIgnored(key)) setKey(table, key, raw);

  // A PoP that is about to join has no certificate yet, so this checks it as a standalone one that may order some.
  const checked = structuredClone(table);
  if (member) {
    for (const key of [...DEFAULT_SITE_KEYS, ...CHARTER_TABLES, 'cluster']) delete checked[key];
    checked.acceptTerms = 'on';
  }
  const config = loadConfig({ ...SERVICE_SOURCES, table: checked });
  const { sites } = member?.charter ?? previewCharter(config);
  if (!member && sites.length === 0)
    throw refusal(
      'no site is configured',
      `Add --origin URL or --join TOKEN. Or run \`presage join\` first, or write [[sites]] into ${SERVICE.file}.`,
    );
  const describe = (key: ConfigPath) =>
    given.has(key) ? `--${flagOf(key)} ${all.get(key)}` : `${key} = ${all.get(key)} in ${SERVICE.file}`;
  const audience = new OwnAudience(member?.own.name ?? config.name);
  const redirected = sites.find((site) => site.httpsRedirect && audience.allowsSelf(site));
  if (redirected && all.has('http.listen') && lacksHttps(config))
    throw refusal(
      `${redirected.hosts[0]} redirects its clients to HTTPS, but ${describe('http.listen')} has no address for that`,
      'Add --http http://:80 --http https://:443. If a proxy in front has the certificate, name it with --http-trusted.',
    );
  if (given.has('zone') && !given.has('dns.listen') && config.dns.listen.length === 0)
    throw refusal(
      `${describe('zone')} needs a DNS server, but ${describe('dns.listen')} turns it off`,
      'Add --dns IP:53, with an address of this machine.',
    );
  const kept = [...before]
    .filter(([key]) => key !== 'dataDir' && !given.has(key as ConfigPath) && !isIgnored(key))
    // The tables may contain secrets.
    .map(([key, value]) =>
      key === 'sites' ? '[[sites]]' : key.startsWith('acme.') ? '[acme]' : `${key} = ${value}`,
    );
  return { table, kept: [...new Set(kept)] };
}

const lacksHttps = ({ http }: Config): boolean =>
  !httpListeners(http).some(({ secure }) => secure) && !mayHaveProxy(http.trusted, http.listen);

/** Returns the values of all flags and variables, as they must be written in the file. */
function givenValues({ flags = {}, env = {}, cwd = '.' }: ConfigSources): Map<ConfigPath, unknown> {
  const given = new Map<ConfigPath, unknown>();
  for (const key of PATHS.filter((one) => one !== 'dataDir')) {
    const raw = flags[flagOf(key)] ?? (env[variableOf(key)] || undefined);
    if (raw === undefined) continue;
    const { kind } = specOf(key);
    try {
      // A path must not change its meaning in the file.
      const value = kind.parse(raw, cwd);
      given.set(
        key,
        isDeepStrictEqual(value, kind.parse(raw, dirname(SERVICE.file))) ? raw : kind.print(value),
      );
    } catch (error) {
      throw refusal(`--${flagOf(key)} ${raw}: ${coded(error).message}`, 'Correct the value.');
    }
  }
  return given;
}

function setKey(table: Table, key: string, value: unknown): void {
  const [first = '', ...rest] = key.split('.');
  if (rest.length === 0) table[first] = value;
  else {
    table[first] = Object(table[first]);
    setKey(table[first] as Table, rest.join('.'), value);
  }
}

/** Refuses a flag that a member would ignore, unless it is true anyway. The command of a founder may stay the same. */
function refuseIgnored(key: ConfigPath, raw: unknown, written: unknown, { own, charter }: Member): void {
  if (!OF_CLUSTER.includes(key)) return;
  const { sites } = charter;
  const facts: Partial<Record<ConfigPath, readonly unknown[]>> = {
    name: [own.name],
    region: [own.region],
    address: [...own.addressesV4, ...own.addressesV6],
    origin: sites.map(({ origin }) => origin),
    domain: sites.flatMap(({ hosts }) => hosts),
    zone: sites.map(({ zone }) => zone),
    'epoch.length': [charter.epochMs],
  };
  const parse = (value: unknown) => (value === undefined ? [] : [specOf(key).kind.parse(value, '/')].flat());
  const plain = (value: unknown) => String(value).toLowerCase().replace(/[./]$/, '');
  const actual = (facts[key] ?? parse(written)).map(plain);
  if (parse(raw).every((value) => actual.includes(plain(value)))) return;
  throw refusal(
    `--${flagOf(key)} ${raw} would have no effect, because ${own.name} is a member of a cluster`,
    CERTIFIED.includes(key)
      ? `Omit it: the certificate sets it. See \`presage keys renew --help\`.`
      : "Omit it. Edit the operator's charter.toml instead, and use `presage apply`.",
  );
}

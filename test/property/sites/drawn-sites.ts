import { presetNames } from '../../../node/cluster/presets.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { SETTING_NAMES } from '../../../protocol/cluster/charter/rule-settings.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { SeededDraws } from '../../sim/world/random.ts';

// Draws sites as an operator writes them. Keys are added one by one, and one with which the site cannot be read is left out.
// Nothing is ever requested from the origins, so those of the presets can be among them.

export type Table = Record<string, unknown>;

/** The files that drawn sites name, beside their TOML. */
export const [PAGE_FILE, AUTHORITY_FILE] = ['page.html', 'ca.pem'];
export const FOLDERS = ['/one/', '/two/'];
export const RULE_PATHS = ['/a/', '/one/', '/one/a/'];
const ORIGINS = [
  'https://origin.test',
  'https://origin.test/base',
  'http://10.0.0.1:8080',
  'https://pypi.org',
  'https://index.crates.io',
  ['https://origin.test', 'https://spare.test'],
  ['https://origin.test', 'https://pypi.org'],
];
const BOTH = [true, false];

/** The values of each key of sites, rules and folders. */
const VALUES: Record<string, readonly unknown[]> = {
  lifetime: ['1h', { 200: '1d', 404: '5s' }],
  ignore: [['reload'], ['lifetime'], ['no-store', 'set-cookie']],
  bypass: BOTH,
  key: [{ query: ['v'] }, { cookies: [] }, { cookies: ['lang'], headers: ['accept'] }],
  requestHeaders: [{ 'x-from': 'edge' }, { origin: false }],
  responseHeaders: [{ 'x-frame-options': 'DENY' }, { server: false }],
  respond: [403, false],
  location: ['https://elsewhere.test/'],
  body: ['Closed.', { file: PAGE_FILE }],
  rewrite: ['/fixed', '/v2/$1'],
  compress: BOTH,
  clientAddress: [true, false, 'passed'],
  origin: ORIGINS,
  originHost: ['inner.test', '$origin'],
  originTls: [{ name: 'inner.test' }, { ca: AUTHORITY_FILE }],
  originTimeout: ['5s', '2m'],
  originAuth: [
    { kind: 's3', region: 'eu-1', secret: 'bucket' },
    { kind: 'header', name: 'x-key', secret: 'key' },
    { kind: 'registry' },
    { secret: 'login' },
  ],
  follow: [['*'], ['storage.test'], []],
  authorize: ['origin'],
  harmlessHeaders: [['x-app-*'], []],
  staleIfError: ['0s', '1d'],
  rate: ['10/s', { limit: '600/m', burst: 5, by: 'network' }, false],
  maxLifetime: ['10m', '1d'],
  keepRemoved: ['0s', '7d'],
  stripCookies: BOTH,
  staleWhileRevalidate: ['0s', '1m'],
  errorPages: [{ 404: 'Not here.' }, { '5xx': { file: PAGE_FILE }, 503: false }],
  cors: [{ origins: ['*'] }, { origins: ['https://app.test'], credentials: true, maxAge: '1m' }],
  overflow: [true, false, 'downloads'],
  speed: ['2MB/s', { limit: '1MiB/s', after: '20MB' }, false],
  volume: ['50GiB/d', { limit: '1TB/30d', by: 'rule' }, false],
  concurrency: [4, { limit: 2, by: 'network' }, false],
  fileHosts: [['files.test'], ['files.test', 'http://10.0.0.6:8080'], []],
  publicUrl: ['https://public.test', 'http://public.test:8080'],
  nextAfter404: BOTH,

  preset: presetNames(),
  trial: BOTH,
  normalise: [
    { dropParameters: ['utm_*'] },
    { dropParameters: [] },
    { sortParameters: true },
    { ignoreQuery: true },
  ],
  prefetch: BOTH,
  watch: [['/feed.xml'], ['*/index.json', '!*/old/*'], []],
  watchInterval: ['10s', '1h'],
  originPrice: ['0ms', '1s'],
  secret: ['ab'.repeat(32), 'cd'.repeat(32)],
  allow: [['*'], ['first', 'second']],
  verify: ['none', 'origin'],
  certificate: ['auto'],
  certificateNames: [[]],
  httpsRedirect: BOTH,
  ownAddress: ['192.0.2.7', false],
  shareCookies: BOTH,
  warm: BOTH,
  dnsPops: [1, 2],
  spotChecks: BOTH,
  private: BOTH,
  accessKeys: [['a', 'b'], [{ id: 'c', secret: 'ef'.repeat(32) }], [{ id: 'd', publicKey: '12'.repeat(32) }]],
  shield: ['auto', 'home', 'off'],
  cutOff: ['serve-stale', 'revalidate'],
  zone: ['cdn.test'],

  name: ['first', 'second', 'third'],
  host: [['*.test'], ['!other.test']],
  method: [['POST']],
  query: [['preview']],
  cookie: [['session']],
  header: [['user-agent=*bot*']],
  from: [['!10.0.0.0/8']],
  country: [['DE']],
  type: [['image/*']],
  status: [['404']],
  ignoreCase: BOTH,
};

/** Keys that are valid only together with another. */
const COMPANIONS: Record<string, Table> = {
  location: { respond: 302 },
  body: { respond: 403 },
  accessKeys: { private: true },
  certificateNames: { certificate: 'auto' },
  nextAfter404: { origin: ['https://origin.test', 'https://spare.test'] },
};

export interface Keys {
  readonly site: readonly string[];
  readonly rule: readonly string[];
  readonly folder: readonly string[];
}

/** One key with another value, or without any. `at` is the rule or the folder that has it. */
export interface Change {
  readonly list?: 'rules' | 'folders';
  readonly at?: number;
  readonly key: string;
  readonly value: unknown;
}

export function changed(site: Table, { list, at, key, value }: Change): Table {
  const set = ({ [key]: _, ...table }: Table): Table =>
    value === undefined ? table : { ...table, [key]: value };
  if (!list) return set(site);
  return { ...site, [list]: (site[list] as Table[]).map((one, index) => (index === at ? set(one) : one)) };
}

export class DrawnSites {
  readonly #draws: SeededDraws;
  readonly #keys: Keys;
  readonly #directory: string;

  constructor(draws: SeededDraws, keys: Keys, directory: string) {
    this.#draws = draws;
    this.#keys = keys;
    this.#directory = directory;
  }

  /** Throws unless the site is valid, or refused with a message for the operator. */
  isValid(site: Table): boolean {
    try {
      readSite(site, 0, this.#directory);
      return true;
    } catch (error) {
      if (codeOf(error) === 'CHARTER_INVALID') return false;
      throw error;
    }
  }

  /** `turn` decides the preset and some keys, so that consecutive turns cover them all. */
  site(id: string, turn: number): Table {
    const inTurn = (all: readonly string[], count: number) =>
      Array.from({ length: count }, (_, index) => all[(count * turn + index) % all.length]!);
    const [preset] = inTurn([...presetNames(), '', ''], 1);
    let site: Table = {
      id,
      hosts: [`${id}.test`],
      origin: this.#draws.pick(ORIGINS),
      ...(preset && { preset }),
    };
    const attempt = (...candidates: Table[]) => {
      site = candidates.find((one) => this.isValid(one)) ?? site;
    };
    const add = (key: string, place: Pick<Change, 'list' | 'at'> = {}) => {
      const entries = Object.entries({ ...COMPANIONS[key], [key]: this.#value(key) });
      attempt(entries.reduce((one, [name, value]) => changed(one, { ...place, key: name, value }), site));
    };
    const append = (list: 'rules' | 'folders', table: Table, keys: readonly string[]) => {
      const at = this.#tables(site, list).length;
      attempt({ ...site, [list]: [...this.#tables(site, list), table] });
      if (this.#tables(site, list)[at]) for (const key of keys) add(key, { list, at });
    };
    for (const key of [...inTurn(this.#keys.site, 2), ...this.#some(this.#keys.site, 5)]) add(key);
    const conditions = this.#keys.rule.filter((key) => !(SETTING_NAMES as string[]).includes(key));
    const late = { path: this.#path(), [this.#draws.pick(['rate', 'staleIfError'])]: false };
    append('rules', 'rate' in late ? late : { ...late, staleIfError: '1h' }, inTurn(conditions, 3));
    for (let left = this.#draws.pick([0, 1, 2]); left > 0; left -= 1)
      append('rules', { path: this.#path(), compress: true }, this.#some(SETTING_NAMES, 3));
    for (const path of FOLDERS.slice(0, this.#draws.pick([0, 0, 1, 2])))
      append('folders', { path, origin: this.#draws.pick(ORIGINS) }, [
        'preset',
        ...this.#some(this.#keys.folder, 3),
      ]);
    if (site.folders && this.#draws.pick(BOTH)) {
      const { origin: _, preset: __, ...onlyFolders } = site;
      attempt(onlyFolders);
    }
    return site;
  }

  /** Returns a change that may leave the site invalid, or the same. */
  change(site: Table): Change {
    const list = this.#draws.pick([undefined, undefined, 'rules', 'folders'] as const);
    const tables = list ? this.#tables(site, list) : [];
    const at = this.#draws.pick([...tables.keys(), undefined]);
    const table = at === undefined ? site : tables[at]!;
    const all =
      at === undefined ? this.#keys.site : list === 'rules' ? [...SETTING_NAMES, 'name'] : this.#keys.folder;
    const own = all.filter((key) => key in table);
    const key = this.#draws.pick(own.length > 0 && this.#draws.pick(BOTH) ? own : all);
    const value = key in table && this.#draws.pick(BOTH) ? undefined : this.#value(key);
    return { ...(list && at !== undefined && { list, at }), key, value };
  }

  #value(key: string): unknown {
    const values = VALUES[key];
    if (!values) throw new Error(`no value of the key ${key} is drawn: add some to VALUES`);
    return this.#draws.pick(values);
  }

  #tables(site: Table, list: 'rules' | 'folders'): Table[] {
    return (site[list] ?? []) as Table[];
  }

  #path(): string[] {
    return [`${this.#draws.pick(RULE_PATHS)}*`];
  }

  #some(keys: readonly string[], count: number): string[] {
    return Array.from({ length: count }, () => this.#draws.pick(keys));
  }
}

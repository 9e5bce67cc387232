import { generateKeyPairSync } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { rootCertificates } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import { stringify } from 'smol-toml';
import { afterAll, describe, expect, it } from 'vitest';
import { differencesOf } from '../../../node/admin/canary/difference.ts';
import { joinCluster } from '../../../node/admin/rpc/methods/join.ts';
import { sourceOf } from '../../../node/cluster/charter-source.ts';
import { charterFromTable, charterFromToml } from '../../../node/cluster/charter-toml.ts';
import { folderTable } from '../../../node/cluster/folder-toml.ts';
import { loadIdentity } from '../../../node/cluster/identity.ts';
import { charterWarnings } from '../../../node/cluster/issue.ts';
import { presetNames } from '../../../node/cluster/presets.ts';
import { createSuccessor, discardEarlierExport } from '../../../node/cluster/recovery.ts';
import { readSite, siteTable } from '../../../node/cluster/site-toml.ts';
import { standaloneGenesis } from '../../../node/cluster/standalone.ts';
import { exportStandalone } from '../../../node/cluster/standalone-export.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { inviteAgain } from '../../../node/p2p/joining/succession.ts';
import { RPC_BYTES } from '../../../protocol/admin/operator/rpc-call.ts';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { CHARTER_BYTES, encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { openApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import { genesisOf } from '../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { routesOf } from '../../../protocol/sites/origins.ts';
import { SitePeriods } from '../../../protocol/sites/periods.ts';
import { candidateOf } from '../../../protocol/sites/shadow-rules.ts';
import { SeededDraws } from '../../sim/world/random.ts';
import { SEED } from '../../support/seed.ts';
import {
  AUTHORITY_FILE,
  type Change,
  changed,
  DrawnSites,
  FOLDERS,
  PAGE_FILE,
  type Table,
} from './drawn-sites.ts';

// Most faults of a configuration join two features that work alone. So this draws sites from all keys and presets, and takes
// them through the steps of an operator, without sockets.

/** The fixed seed is known to draw every key in few rounds. */
const ROUNDS = SEED === 1 ? 20 : 60;
const CHANGES = 12;
/** The keys that `DrawnSites` sets itself. */
const STRUCTURE = ['id', 'hosts', 'rules', 'folders', 'path'];
const keysOf = (schema: { readonly entries: object }) =>
  Object.keys(schema.entries).filter((key) => !STRUCTURE.includes(key));
const KEYS = {
  site: keysOf(siteTable),
  rule: keysOf(siteTable.entries.rules.wrapped.item),
  folder: keysOf(folderTable),
};
const ACME = { acceptTerms: true, directory: 'https://authority.test/directory' };

const root = mkdtempSync(join(tmpdir(), 'presage-pairs-'));
afterAll(() => rmSync(root, { recursive: true, force: true }));
writeFileSync(join(root, PAGE_FILE), '<h1>Sorry</h1>');
writeFileSync(join(root, AUTHORITY_FILE), rootCertificates[0]!);
const { privateKey: key } = generateKeyPairSync('ed25519');
const genesis = standaloneGenesis(key);

/** Signing leaves out the keys that have their default. */
const received = (charter: Charter): Charter =>
  openCharter(encodeCharter({ ...charter, version: 1 }, genesis, key), rawPublicKey(key), genesis).charter;

/** Parses and signs a charter, and returns what a PoP reads from it. */
function signed(sites: readonly Table[]): Charter {
  const charter = charterFromTable(
    { regions: ['eu'], acme: ACME, sites },
    'cdn',
    genesis,
    key,
    undefined,
    root,
  );
  const opened = received(charter);
  expect(differencesOf(charter, opened)).toEqual([]);
  expect(() => charterWarnings(opened, undefined)).not.toThrow();
  return opened;
}
const siteOf = (table: Table): Site => signed([table]).sites[0]!;

/** Founds a cluster from a standalone PoP, as `presage invite` does. Returns its sites before and after. */
async function invite(name: string, sites: readonly Table[]) {
  const [file, exported, directory] = ['toml', 'pem', 'operator'].map((end) =>
    join(root, `${name}.${end}`),
  ) as [string, string, string];
  writeFileSync(file, stringify({ name: 'first', dataDir: `${name}.data`, acme: ACME, sites }));
  mkdirSync(join(root, `${name}.data`), { recursive: true });
  const config = loadConfig({ file, env: {}, cwd: root });
  const identity = await loadIdentity(config, Date.now());
  writeFileSync(exported, exportStandalone(config, identity, '192.0.2.1'));
  await discardEarlierExport(exported, directory);
  const [{ path } = { path: '' }] = await inviteAgain(await createSuccessor(exported, directory));
  const params = { token: readFileSync(path, 'utf8') };
  expect(JSON.stringify(params).length).toBeLessThan(RPC_BYTES);
  let charter: Uint8Array = new Uint8Array();
  let after: readonly Site[] = [];
  const becomeMember = async (text: string) => {
    const { cluster, grant } = openApprovedToken(text);
    ({ charter } = grant);
    after = openCharter(charter, cluster.operatorKey, genesisOf(cluster)).charter.sites;
    return cluster.name;
  };
  await joinCluster.call(params, { becomeMember }, { signal: new AbortController().signal });
  // A standalone PoP has no parents.
  const comparable = (all: readonly Site[]) => all.map(({ shield: _, ...site }) => site);
  return {
    before: comparable(received(identity.charter).sites),
    after: comparable(after),
    bytes: charter.length,
  };
}

/** Whether the TOML that `keys recover` writes for a charter yields that charter. */
function expectRestorable(charter: Charter): void {
  const { toml, files } = sourceOf(charter);
  for (const [name, text] of files) writeFileSync(join(root, name), text);
  expect(received(charterFromToml(toml, 'cdn', genesis, key, charter, root, charter)).sites).toEqual(
    charter.sites,
  );
}

const INDEXES = ['simple/a/', 'config.json'];
const FILES = [
  'a/b.js',
  'a/b-1.whl',
  'pool/b.deb',
  'b.m3u8',
  'b-1.crate',
  '_files/files.test/b-1.whl',
  ...INDEXES,
];
const PATHS = ['/', ...FOLDERS].flatMap((folder) => FILES.map((file) => folder + file));
const keyAt = ({ hosts: [host] }: Site, path: string) => (host + path) as ResourceKey;
const treatmentsOf = (site: Site) =>
  PATHS.map((path) => {
    const { settings, configHash, rewritten } = effectiveRulesOfKey(site, keyAt(site, path));
    return { path, settings, configHash, rewritten };
  });

/** A preset in shadow mode reaches the origin as it would live. A rule in it changes nothing. Both are tried as written. */
function expectShadowed(table: Table, drawn: DrawnSites): void {
  const rules = ((table.rules ?? []) as Table[]).map(({ trial: _, ...rule }) => rule);
  const { trial: _, ...others } = table;
  const live = { ...others, rules };
  const expected = siteOf(live);
  if (table.preset) {
    const site = siteOf({ ...live, trial: true });
    // Shadow entries are compared with the origin's bytes, so they have no links to file hosts, and another config hash.
    const tried = (one: Site) =>
      treatmentsOf(one).map(({ settings: { fileHosts: _, publicUrl: __, ...settings } }) => settings);
    expect(tried(candidateOf(site))).toEqual(tried(expected));
    const wayOf = (one: Site) =>
      routesOf(one).map(({ origin, originHost, originTls }) => [origin, originHost, originTls]);
    expect(wayOf(site)).toEqual(wayOf(expected));
  }
  const without = { ...live, rules: rules.slice(0, -1) };
  if (!drawn.isValid(without)) return;
  const site = siteOf(changed(live, { list: 'rules', at: rules.length - 1, key: 'trial', value: true }));
  expect(treatmentsOf(site)).toEqual(treatmentsOf(siteOf(without)));
  expect(treatmentsOf(candidateOf(site))).toEqual(treatmentsOf(expected));
}

/** The keys that shape a response, as "When rules change" in the manual lists them, and those that bring such keys. */
const SHAPING =
  `lifetime ignore key harmlessHeaders requestHeaders rewrite origin originHost follow authorize originAuth
  nextAfter404 ownAddress clientAddress secret preset trial`.split(/\s+/);
/** What a folder does not inherit from its site. */
const OF_OWN_ORIGIN = [
  'origin',
  'originHost',
  'originAuth',
  'requestHeaders',
  'nextAfter404',
  'preset',
  'trial',
];

/** Whether the response for a path may depend on a key. */
function dependsOn(path: string, site: Table, { list, at = 0, key: name, value }: Change): boolean {
  const folder = ((site.folders ?? []) as Table[]).find((one) => path.startsWith(String(one.path)));
  const table = list ? (site[list] as Table[])[at]! : site;
  if (list && !path.startsWith(String(table.path).replace('*', ''))) return false;
  if (!list && folder && OF_OWN_ORIGIN.includes(name)) return false;
  // For npm, each of these paths could be the name of a package.
  const isIndex = folder?.preset === 'npm' || INDEXES.some((index) => path.endsWith(index));
  // A certificate implies `publicUrl`.
  if (name === 'publicUrl' || name === 'certificate') return isIndex;
  // Presets name their file hosts only if clients may request those.
  if (name === 'fileHosts' || name === 'respond') return isIndex || path.includes('/_files/');
  if (name === 'lifetime') return (table.lifetime === undefined) !== (value === undefined);
  return SHAPING.includes(name);
}

/** Returns the paths whose stored responses a change sets aside. */
function setAside(before: Site, after: Site): string[] {
  const periods = new SitePeriods();
  periods.follow([before], 1, { real: 0, demand: 0 });
  periods.follow([after], 2, { real: 2_000, demand: 2_000 });
  return PATHS.filter((path) => {
    const name = keyAt(before, path);
    return (
      effectiveRulesOfKey(before, name).configHash !== effectiveRulesOfKey(after, name).configHash ||
      periods.isSetAside({ site: before.id, key: name, requestedAt: 1_000 })
    );
  });
}

const rounds = Array.from({ length: ROUNDS }, (_, round) => {
  const drawn = new DrawnSites(new SeededDraws(1_000 * SEED + round), KEYS, root);
  return { round, drawn, sites: ['a', 'b', 'c'].map((id, index) => drawn.site(id, 3 * round + index)) };
});

it('draws every key and every preset', () => {
  const sites = rounds.flatMap((one) => one.sites);
  const tables = sites.flatMap((site) => [
    site,
    ...((site.rules ?? []) as Table[]),
    ...((site.folders ?? []) as Table[]),
  ]);
  const used = new Set(tables.flatMap(Object.keys));
  expect([...STRUCTURE, ...Object.values(KEYS).flat()].filter((name) => !used.has(name))).toEqual([]);
  expect(presetNames().filter((name) => !sites.some(({ preset }) => preset === name))).toEqual([]);
});

describe.each(rounds)(`The drawn sites of round $round with the seed ${SEED}`, ({ round, drawn, sites }) => {
  /** Names the site in a failure. */
  const each = (check: (site: Table) => void) => () => {
    for (const site of sites)
      try {
        check(site);
      } catch (error) {
        (error as Error).message += `\n${JSON.stringify(site)}`;
        throw error;
      }
  };

  it(
    'are signed, and restored from an export',
    each((site) => expectRestorable(signed([site]))),
  );

  it('stay the same when their PoP founds a cluster', async () => {
    const { before, after } = await invite(`round-${round}`, sites);
    expect(after).toEqual(before);
  });

  it(
    'can be tried in shadow mode',
    each((site) => expectShadowed(site, drawn)),
  );

  it(
    'keep the responses that do not depend on a changed key',
    each((site) => {
      const before = signed([site]);
      for (let left = CHANGES; left > 0; left -= 1) {
        const change = drawn.change(site);
        const table = changed(site, change);
        if (!drawn.isValid(table)) continue;
        const after = signed([table]);
        const [old, next] = [before.sites[0]!, after.sites[0]!];
        const needless = setAside(old, next).filter((path) => !dependsOn(path, site, change));
        expect(needless, JSON.stringify(change)).toEqual([]);
        // `apply` takes a change without differences for none.
        if (!isDeepStrictEqual(treatmentsOf(old), treatmentsOf(next)))
          expect(differencesOf(before, after), JSON.stringify(change)).not.toEqual([]);
      }
    }),
  );

  it(
    'get the keys of each table in the error for an unknown one',
    each((site) => {
      for (const [name, value] of Object.entries(site)) {
        if (typeof value !== 'object' || Array.isArray(value) || /Headers|Pages|lifetime|body/.test(name))
          continue;
        const misspelled = { ...site, [name]: { ...value, zzzzzz: 1 } };
        expect(() => readSite(misspelled, 0, root)).toThrow(/is not a key; the keys are \w/);
      }
    }),
  );
});

describe('The first `invite`', () => {
  it('works with a charter of nearly the largest size', { timeout: 120_000 }, async () => {
    const sites = [0, 1, 2].map((at) => ({
      id: `s${at}`,
      hosts: [`s${at}.test`],
      origin: 'https://origin.test',
      rules: Array.from({ length: 42 }, (_, rule) => ({
        path: [`/${rule}`],
        respond: 200,
        body: `${at} `.repeat(32_000),
      })),
    }));
    expect((await invite('large', sites)).bytes).toBeGreaterThan(0.95 * CHARTER_BYTES);
  });

  it('can be repeated after a change of the sites, unless the operator has edited their copy', async () => {
    const site = { id: 'a', hosts: ['a.test'], origin: 'https://origin.test' };
    await invite('repeated', [site]);
    const { before, after } = await invite('repeated', [{ ...site, preset: 'static' }]);
    expect(after).toEqual(before);
    writeFileSync(join(root, 'repeated.operator', 'charter.toml'), '# Mine');
    await expect(invite('repeated', [site])).rejects.toThrow('contains a cluster');
  });
});

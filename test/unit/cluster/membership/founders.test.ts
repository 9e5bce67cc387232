import { createHash, createPrivateKey, type KeyObject } from 'node:crypto';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { keysCommand } from '../../../../node/cli/keys.ts';
import { loadIdentity } from '../../../../node/cluster/identity.ts';
import { loadConfig } from '../../../../node/config/config.ts';
import { issueCertificate } from '../../../../protocol/cluster/membership/certificate.ts';
import {
  FOUNDERS_MAX,
  issueFounders,
  verifyFounders,
} from '../../../../protocol/cluster/membership/founders.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { popIdOf, rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import { genesisState } from '../../../../protocol/consensus/decision/state.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';
import { commandIo } from '../../../support/command.ts';

/** Derives an Ed25519 key from a name: the PKCS #8 header, then the seed. */
function keyOf(name: string): KeyObject {
  const seed = createHash('sha256').update(name).digest();
  const der = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), seed]);
  return createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
}
const operator = keyOf('operator');
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
const NOW = 1_800_000_000_000;
const certificateOf = (name: string, by = operator, at = genesis, key = name) =>
  issueCertificate(
    {
      genesis: at,
      pop: popIdOf(keyOf(key)),
      name,
      region: 'eu' as RegionId,
      addressesV4: [],
      addressesV6: [],
      ports: { http: 80, https: 0, dns: 53 },
      storageCeilingMiB: 0,
      fillCeilingKiBps: 0,
      notBefore: NOW,
      expiry: NOW + 1,
    },
    by,
  );
const code = (act: () => unknown): string => {
  try {
    act();
    return 'none';
  } catch (error) {
    if (!(error instanceof PresageError)) throw error;
    return error.code;
  }
};

describe('List of founders', () => {
  const names = ['c', 'a', 'b'];

  it('sorts certificates by peer id, regardless of their order and validity period', () => {
    const list = issueFounders(
      names.map((name) => certificateOf(name)),
      genesis,
      operator,
    );
    expect(
      issueFounders(
        names.toReversed().map((name) => certificateOf(name)),
        genesis,
        operator,
      ),
    ).toEqual(list);
    const pops = verifyFounders(list, operatorKey, genesis).map(({ certificate }) => certificate.pop);
    expect(pops).toEqual(names.map((name) => popIdOf(keyOf(name))).sort());
  });

  it.each<[string, () => unknown]>([
    ['no founder', () => issueFounders([], genesis, operator)],
    [
      'one PoP twice',
      () =>
        issueFounders([certificateOf('a'), certificateOf('z', operator, genesis, 'a')], genesis, operator),
    ],
    [
      'one name twice',
      () =>
        issueFounders([certificateOf('a'), certificateOf('a', operator, genesis, 'z')], genesis, operator),
    ],
    [
      'a certificate of another operator',
      () => issueFounders([certificateOf('a', keyOf('other'))], genesis, operator),
    ],
    [
      'a certificate of another generation',
      () =>
        issueFounders(
          [certificateOf('a', operator, genesisOf({ operatorKey, name: 'test', generation: 2 }))],
          genesis,
          operator,
        ),
    ],
    [
      'too many founders',
      () =>
        issueFounders(
          Array.from({ length: FOUNDERS_MAX + 1 }, (_, i) => certificateOf(`p${i}`)),
          genesis,
          operator,
        ),
    ],
    [
      'another operator',
      () =>
        verifyFounders(
          issueFounders([certificateOf('a')], genesis, operator),
          rawPublicKey(keyOf('other')),
          genesis,
        ),
    ],
    [
      'another cluster',
      () =>
        verifyFounders(
          issueFounders([certificateOf('a')], genesis, operator),
          operatorKey,
          genesisOf({ operatorKey, name: 'x', generation: 1 }),
        ),
    ],
  ])('fails with %s', (_what, act) => {
    expect(code(act)).toBe('FOUNDERS_INVALID');
  });

  it('accepts the maximum number of founders', () => {
    const many = Array.from({ length: FOUNDERS_MAX }, (_, i) => certificateOf(`p${i}`));
    expect(verifyFounders(issueFounders(many, genesis, operator), operatorKey, genesis)).toHaveLength(
      FOUNDERS_MAX,
    );
  });
});

describe('Founders file', () => {
  let dir: string;
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'presage-founders-'));
  });
  afterEach(() => rm(dir, { recursive: true }));
  const at = (name: string) => join(dir, name);
  const printed = { out: '', err: '' };
  const keys = async (...args: string[]) => {
    printed.out = '';
    printed.err = '';
    const command = new Command('keys').exitOverride();
    keysCommand(command, commandIo(printed));
    await command.parseAsync([...args, '--dir', dir], { from: 'user' });
    return printed.out;
  };
  const configOf = (flags: Record<string, string>) =>
    loadConfig({ env: {}, cwd: dir, flags: { 'data-dir': dir, ...flags } });

  it('defaults to all certificates of the operator and determines the genesis state', async () => {
    await keys('cluster', '--name', 'demo');
    for (const name of ['a', 'b']) await keys('pop', '--name', name, '--region', 'eu');
    await writeFile(at('charter.toml'), 'version = 1\nregions = ["eu"]\n');
    await keys('charter', at('charter.toml'));
    expect(JSON.parse(await keys('founders', '--json')).founders.toSorted()).toEqual(['a', 'b']);
    expect(printed.err).toBe('');
    await expect(keys('founders', at('a.pem'))).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    const before = await readFile(at('founders.pem'), 'utf8');
    await keys('founders', at('a.pem'), '--force');
    expect(printed.err).toContain('must never change');
    expect(JSON.parse(await keys('show', at('founders.pem'), '--json')).founders).toMatchObject([
      { name: 'a' },
    ]);
    await writeFile(at('founders.pem'), before);

    const flags = {
      'cluster-certificate': 'a.pem',
      'cluster-key': 'a.key',
      'cluster-charter': 'charter.pem',
    };
    expect((await loadIdentity(configOf(flags), NOW)).cluster).toBeUndefined();
    const years = 20 * 365 * 86_400_000;
    const { cluster, self } = await loadIdentity(
      configOf({ ...flags, 'cluster-founders': 'founders.pem' }),
      Date.now() + years,
    );
    const state = genesisState(cluster!.genesis, cluster!.founders);
    expect(state.members.map(({ name }) => name).sort()).toEqual(['a', 'b']);
    expect(state.members.some(({ pop }) => pop === self)).toBe(true);
    await writeFile(at('founders.pem'), 'no list');
    await expect(
      loadIdentity(configOf({ ...flags, 'cluster-founders': 'founders.pem' }), NOW),
    ).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  });

  it('includes PoPs created with --out, whose names must be unique and not reserved', async () => {
    await keys('cluster', '--name', 'demo');
    for (const name of ['a', 'b']) await keys('pop', '--name', name, '--region', 'eu', '--out', at(name));
    expect(JSON.parse(await keys('founders', '--json')).founders.toSorted()).toEqual(['a', 'b']);
    for (const name of ['a', 'charter', 'operator']) {
      const again = keys('pop', '--name', name, '--region', 'eu', '--out', at('other'));
      await expect(again).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    }
    const key = join(at('a'), 'a.key');
    await keys('pop', '--name', 'a', '--region', 'us', '--key', key, '--out', at('renewed'));
    expect(JSON.parse(await keys('show', at('a.pem'), '--json')).region).toBe('us');
  });

  it('can be omitted by a standalone PoP, which founds the same cluster at every start', async () => {
    const first = await loadIdentity(configOf({ name: 'Desk', region: 'eu' }), NOW);
    const again = await loadIdentity(configOf({ name: 'Desk', region: 'us' }), NOW + 1);
    expect(again.cluster?.genesis).toBe(first.cluster?.genesis);
    const { genesis: own, founders } = again.cluster!;
    const [member, ...others] = genesisState(own, founders).members;
    expect(member).toMatchObject({ pop: first.self, name: 'desk', region: 'us', notBefore: NOW + 1 });
    expect(others).toEqual([]);
  });
});

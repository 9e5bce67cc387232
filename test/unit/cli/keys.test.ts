import { mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { keysCommand } from '../../../node/cli/keys.ts';
import { operatorDirectory } from '../../../node/cli/operator-directory.ts';
import { loadMembership } from '../../../node/cluster/files.ts';
import { createOperator } from '../../../node/cluster/issue.ts';
import { verifyRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import { commandIo } from '../../support/command.ts';

const CHARTER =
  'version = 3\nregions = ["eu"]\n[[sites]]\nid = "a"\nhosts = ["*"]\norigin = "http://origin.example"\n';
let dir: string;
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'presage-keys-'));
});
afterEach(() => rm(dir, { recursive: true }));

/** Runs `presage keys …` and returns its output. */
async function keys(...args: string[]): Promise<string> {
  const printed = { out: '', err: '' };
  const command = new Command('keys').exitOverride();
  keysCommand(command, commandIo(printed));
  await command.parseAsync([...args, '--dir', dir], { from: 'user' });
  return printed.out;
}
const at = (name: string) => join(dir, name);
const paths = (name: string) => ({ certificate: at(`${name}.pem`), key: at(`${name}.key`) });

describe('presage keys', () => {
  it('warns of a region that the charter lacks', async () => {
    await keys('cluster', '--name', 'demo');
    await writeFile(at('charter.toml'), CHARTER);
    await keys('charter', at('charter.toml'));
    const warned = async (...args: string[]) => JSON.parse(await keys(...args, '--json')).warnings.join();
    expect(await warned('pop', '--name', 'a', '--region', 'us')).toMatch(/has no region us, only eu/);
    expect(await warned('renew', 'a', '--region', 'ap')).toMatch(/has no region ap, only eu/);
    expect(await warned('renew', 'a', '--region', 'eu')).toBe('');
  });

  it.each([
    ['allow = ["fra1, nyc1"]', /allow "fra1, nyc1"/],
    ['originHost = "origin.example "', /originHost "origin.example "/],
    ['zone = " cdn.example"', /zone " cdn.example"/],
    ['accessKeys = ["not in use"]', /^$/],
    ['normalise.dropParameters = ["a\\nb"]', /dropParameters "a/],
  ])('signs a charter with %s, as earlier releases did', async (line, warning) => {
    await keys('cluster', '--name', 'demo');
    await writeFile(at('charter.toml'), CHARTER + line);
    expect(JSON.parse(await keys('charter', at('charter.toml'), '--json')).warnings.join()).toMatch(warning);
  });

  it.each([
    ['version = = 1', 'Invalid TOML'],
    ['version = 1\nregions = ["eu"]\nepoch = "soon"', 'epoch = "soon"'],
    ['version = 1\nregions = ["eu"]\n[countries]\nDE = "us"', 'us'],
  ])('names the file of an invalid charter: %j', async (toml, problem) => {
    await keys('cluster', '--name', 'demo');
    await writeFile(at('wrong.toml'), toml);
    await expect(keys('charter', at('wrong.toml'))).rejects.toThrow(
      new RegExp(`wrong\\.toml.*: .*${problem}`),
    );
  });

  it('gives a remedy that fits a missing key or an old version', async () => {
    await writeFile(at('charter.toml'), CHARTER);
    const sign = () => keys('charter', at('charter.toml'));
    await expect(sign()).rejects.toMatchObject({ remedy: expect.stringContaining('--dir') });
    await keys('cluster', '--name', 'demo');
    await sign();
    await writeFile(at('charter.toml'), `committee = 5\n${CHARTER}`);
    await expect(sign()).rejects.toMatchObject({ remedy: expect.stringContaining('version = 4') });
  });

  it.each(['.', 'operator'])('finds the cluster in %s, as `sign` does', async (directory) => {
    await createOperator({ directory: at(directory), name: 'demo' });
    for (const preferred of ['.', 'operator'] as const)
      expect(operatorDirectory(dir, preferred)).toBe(directory);
  });

  it('creates all files of a PoP with access for the owner only', async () => {
    await keys('cluster', '--name', 'demo');
    await keys(
      'pop',
      '--name',
      'fra1',
      '--region',
      'eu',
      '--address',
      '192.0.2.1',
      '--address',
      '2001:db8::1',
    );
    await writeFile(at('charter.toml'), CHARTER);
    await keys('charter', at('charter.toml'));
    const membership = await loadMembership({ ...paths('fra1'), charter: at('charter.pem') }, Date.now());
    expect(membership.own).toMatchObject({
      name: 'fra1',
      region: 'eu',
      addressesV4: ['192.0.2.1'],
      addressesV6: ['2001:db8::1'],
      ports: { http: 80, https: 0, dns: 53 },
    });
    expect(membership.cluster.name).toBe('demo');
    expect(membership.charter?.terms.version).toBe(3);
    expect(membership.warnings).toEqual([]);
    for (const file of ['operator.key', 'cluster.pem', 'fra1.key', 'fra1.pem', 'charter.pem']) {
      expect((await stat(at(file))).mode & 0o777).toBe(0o600);
    }
  });

  it('overwrites nothing without --force', async () => {
    await keys('cluster', '--name', 'demo');
    await keys('pop', '--name', 'fra1', '--region', 'eu');
    await writeFile(at('charter.toml'), CHARTER);
    await keys('charter', at('charter.toml'));
    const before = await Promise.all(
      ['operator.key', 'fra1.key', 'charter.pem'].map((f) => readFile(at(f), 'utf8')),
    );
    await writeFile(at('charter.toml'), `committee = 5\n${CHARTER}`);
    for (const args of [
      ['cluster', '--name', 'other'],
      ['pop', '--name', 'fra1', '--region', 'us'],
      ['charter', at('charter.toml')],
    ]) {
      await expect(keys(...args)).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    }
    const after = await Promise.all(
      ['operator.key', 'fra1.key', 'charter.pem'].map((f) => readFile(at(f), 'utf8')),
    );
    expect(after).toEqual(before);
    await keys('charter', at('charter.toml'), '--force');
    await writeFile(at('charter.toml'), CHARTER.replace('version = 3', 'version = 4'));
    await keys('charter', at('charter.toml'));
    expect(JSON.parse(await keys('show', at('charter.pem'), '--json')).version).toBe(4);
    await writeFile(at('charter.toml'), `committee = 5\n${CHARTER}`);
    await expect(keys('charter', at('charter.toml'))).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  });

  it('renews a certificate for the same identity', async () => {
    await keys('cluster', '--name', 'demo');
    const first = JSON.parse(await keys('pop', '--name', 'fra1', '--region', 'eu', '--days', '1', '--json'));
    await keys(
      'pop',
      '--name',
      'fra1',
      '--region',
      'eu',
      '--days',
      '500',
      '--key',
      at('fra1.key'),
      '--force',
    );
    const membership = await loadMembership(paths('fra1'), Date.now());
    expect(membership.own.pop).toBe(first.pop);
    expect(membership.own.expiry).toBeGreaterThan(Date.now() + 499 * 86_400_000);
  });

  it.each(['renew', 'pop'])(
    'keeps all other fields and prints the changes when `%s` renews',
    async (command) => {
      await keys('cluster', '--name', 'demo');
      await keys(
        ...'pop --name a --region eu --address 2001:db8::1 --http 81 --fill-ceiling 2MiB/s --days 1'.split(
          ' ',
        ),
      );
      const renew = command === 'renew' ? ['renew', 'a'] : ['pop', '--name', 'a', '--key', at('a.key')];
      expect((await keys(...renew, '--dns', '0')).match(/.*→.*/g)).toEqual([
        'ports        http 81, dns 53 → http 81',
        expect.stringMatching(/^valid until/),
      ]);
      const { own } = await loadMembership(paths('a'), Date.now());
      expect(own).toMatchObject({ region: 'eu', addressesV6: ['2001:db8::1'], fillCeilingKiBps: 2048 });
      await keys('revoke', own.pop);
      await expect(keys(...renew)).rejects.toMatchObject({ code: 'ADMIT_REVOKED' });
    },
  );

  it('renews all certificates but those of revoked and retired PoPs with one command', async () => {
    await keys('cluster', '--name', 'demo');
    for (const name of ['a', 'b', 'c', 'd'])
      await keys('pop', '--name', name, '--region', 'eu', '--days', '1');
    await keys('founders');
    await keys('revoke', at('c.pem'));
    await keys('retire', 'd');
    expect(JSON.parse(await keys('renew', '--all', '--json')).renewed).toMatchObject([
      { name: 'a', delivered: false },
      { name: 'b', delivered: false },
    ]);
    const { own } = await loadMembership(paths('b'), Date.now());
    expect(own.expiry - own.notBefore).toBeGreaterThan(364 * 86_400_000);
    await expect(keys('renew', '--all', '--region', 'us')).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  });

  it('revokes by file or peer id, raising the version each time', async () => {
    await keys('cluster', '--name', 'demo');
    const one = JSON.parse(await keys('pop', '--name', 'a', '--region', 'eu', '--json'));
    const two = JSON.parse(await keys('pop', '--name', 'b', '--region', 'eu', '--json'));
    await keys('revoke', at('a.pem'), '--reason', 'stolen');
    await keys('revoke', two.pop, one.pop);
    const { revocations, operatorKey, genesis } = await loadMembership(
      { ...(await thirdPop()), revocations: at('revocations.pem') },
      Date.now(),
    );
    const list = verifyRevocations(revocations!, operatorKey, genesis);
    expect(list.version).toBe(2);
    expect(list.revoked.map(({ pop }) => pop)).toEqual([one.pop, two.pop]);
    await expect(
      loadMembership({ ...paths('a'), revocations: at('revocations.pem') }, Date.now()),
    ).rejects.toMatchObject({ code: 'ADMIT_REVOKED' });
  });

  it('shows the content of a file without its secrets', async () => {
    await keys('cluster', '--name', 'demo');
    await keys('pop', '--name', 'fra1', '--region', 'eu');
    await writeFile(at('charter.toml'), CHARTER);
    await keys('charter', at('charter.toml'));
    for (const [file, kind] of [
      ['operator.key', 'private key'],
      ['cluster.pem', 'cluster'],
      ['fra1.pem', 'certificate'],
      ['charter.pem', 'charter'],
    ] as const) {
      const shown = JSON.parse(await keys('show', at(file), '--json'));
      expect(shown.kind).toBe(kind);
      expect(JSON.stringify(shown)).not.toContain('secret');
    }
    await expect(keys('show', at('charter.toml'))).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  });

  it.each([
    ['no operator', []],
    ['a name with a blank', ['--name', 'fra 1', '--region', 'eu']],
    ['a region in capitals', ['--name', 'fra1', '--region', 'EU']],
    ['an address that is a name', ['--name', 'fra1', '--region', 'eu', '--address', 'example.net']],
  ])('fails with a code on %s and leaves nothing behind', async (what, args) => {
    if (what !== 'no operator') await keys('cluster', '--name', 'demo');
    const given = args.length > 0 ? args : ['--name', 'fra1', '--region', 'eu'];
    await expect(keys('pop', ...given)).rejects.toMatchObject({
      code: expect.stringMatching(/^(CONFIG_INVALID|ADMIT_CERTIFICATE)$/),
    });
    await expect(stat(at('fra1.key'))).rejects.toThrow();
  });
});

describe('loadMembership', () => {
  it.each([
    ['a key of another PoP', async () => ({ certificate: at('a.pem'), key: at('b.key') }), 'ADMIT_IDENTITY'],
    ['a missing file', async () => ({ certificate: at('none.pem'), key: at('a.key') }), 'CONFIG_INVALID'],
    [
      'a key file without a key',
      async () => ({ certificate: at('a.pem'), key: at('a.pem') }),
      'CONFIG_INVALID',
    ],
    [
      'a certificate file without a certificate',
      async () => ({ certificate: at('cluster.pem'), key: at('a.key') }),
      'CONFIG_INVALID',
    ],
    ['a damaged certificate', () => damaged('a'), 'ADMIT_CERTIFICATE'],
  ] as const)('rejects %s', async (_what, pathsOf, code) => {
    await keys('cluster', '--name', 'demo');
    await keys('pop', '--name', 'a', '--region', 'eu');
    await keys('pop', '--name', 'b', '--region', 'eu');
    await expect(loadMembership(await pathsOf(), Date.now())).rejects.toMatchObject({ code });
  });
  it('only warns about a certificate that is expiring, expired or not yet valid', async () => {
    await keys('cluster', '--name', 'demo');
    await keys('pop', '--name', 'a', '--region', 'eu', '--days', '30');
    const warnings = async (days: number) =>
      (await loadMembership(paths('a'), Date.now() + days * 86_400_000)).warnings.join();
    expect(await warnings(0)).toBe('');
    expect(await warnings(20)).toMatch(/^the certificate expires at /);
    expect(await warnings(31)).toMatch(/^ADMIT_EXPIRED/);
    expect(await warnings(-1)).toMatch(/^CLOCK_SKEW/);
  });
});

async function thirdPop() {
  await keys('pop', '--name', 'c', '--region', 'eu');
  return paths('c');
}

async function damaged(name: string) {
  const text = await readFile(at(`${name}.pem`), 'utf8');
  const lines = text.split('\n');
  const line = lines[3] ?? '';
  lines[3] = line.startsWith('A') ? `B${line.slice(1)}` : `A${line.slice(1)}`;
  await writeFile(at(`${name}.pem`), lines.join('\n'));
  return paths(name);
}

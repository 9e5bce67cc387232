import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { loadIdentity } from '../../../../node/cluster/identity.ts';
import { loadConfig } from '../../../../node/config/config.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { presage } from '../../../support/command.ts';

const CHARTER =
  'regions = ["eu", "us"]\n[[sites]]\nid = "www"\nhosts = ["*"]\norigin = "http://127.0.0.1:9"\npreset = "static"\n';
let directory: string;
const at = (...names: string[]) => join(directory, ...names);
const keys = (...args: string[]) => presage(['keys', ...args, '--dir', at('operator'), '--json']);
const tokenOf = (name: string) => readFileSync(at('operator/tokens', name), 'utf8');
const joinIn = (name: string, token = tokenOf(name), ...args: string[]) =>
  presage(['join', token, '--dir', at(name), '--json', ...args]);
const membershipOf = async (name: string) =>
  (await loadIdentity(loadConfig({ file: at(name, 'presage.toml') }), Date.now())).membership;
const files = () =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' }).map((name) => [
    name,
    statSync(at(name)).mtimeMs,
  ]);

async function changed(command: ReturnType<typeof presage>): Promise<boolean> {
  const { code, out, err } = await command;
  expect(code, out + err).toBe(0);
  return JSON.parse(out).changed;
}

async function expectRefusal(command: () => ReturnType<typeof presage>, text: string): Promise<void> {
  const before = files();
  const { code, out, err } = await command();
  expect([code > 0, out + err, files()]).toEqual([true, expect.stringContaining(text), before]);
}

const setUp = async () => [
  await changed(keys('cluster', '--name', 'cdn')),
  await changed(keys('charter', at('charter.toml'))),
  await changed(keys('invite', 'fra1@127.0.0.1,::1', 'nyc1:us', '--bootstrap', '127.0.0.1:1')),
  await changed(joinIn('fra1')),
];

beforeEach(async () => {
  directory = scratch(onTestFinished);
  writeFileSync(at('charter.toml'), CHARTER);
  expect(await setUp()).not.toContain(false);
});

describe('A repeated setup', () => {
  it('succeeds, and touches no file', async () => {
    expect(await changed(keys('delegate', 'ci'))).toBe(true);
    const before = files();
    expect(await setUp()).not.toContain(true);
    for (const command of ['pop --name nyc1 --region us', 'founders', 'approve fra1', 'delegate ci'])
      expect(await changed(keys(...command.split(' '))), command).toBe(false);
    expect(files()).toEqual(before);
  });

  it('fails if another result exists', async () => {
    writeFileSync(at('charter.toml'), `${CHARTER}lifetime = "1h"`);
    await expectRefusal(() => keys('charter', at('charter.toml')), 'presage apply');
    await expectRefusal(() => keys('cluster', '--name', 'other'), 'has the cluster cdn');
    await expectRefusal(() => keys('pop', '--name', 'nyc1', '--region', 'eu'), 'another PoP');
    await expectRefusal(() => keys('founders', at('operator/fra1.pem')), 'exists');
  });
});

describe('A token that is approved in advance', () => {
  it('founds the cluster with the first names, and adds later ones', async () => {
    await keys('invite', 'sin1');
    await joinIn('sin1');
    expect((await membershipOf('sin1'))?.founders?.list).toHaveLength(2);
    expect(readFileSync(at('sin1/presage.toml'), 'utf8')).toContain('/ip4/127.0.0.1/tcp/1');
    expect(statSync(at('operator/tokens/sin1')).mode & 0o777).toBe(0o600);
  });

  it('is refused for another name or machine, and when it is cut', async () => {
    await expectRefusal(() => joinIn('x', tokenOf('nyc1'), '--name', 'x'), 'approved for nyc1');
    await expectRefusal(() => joinIn('fra1', tokenOf('nyc1')), '--force');
    await expectRefusal(() => joinIn('nyc1', tokenOf('nyc1').slice(0, -9)), 'damaged');
  });

  it('is not created if one of the PoPs is wrong', async () => {
    await expectRefusal(() => keys('invite', 'a', 'b:moon'), 'one of eu, us');
    await expectRefusal(() => keys('invite', 'a', '../b'), 'expected NAME');
    await expectRefusal(() => keys('invite', 'operator'), 'reserved');
    await keys('revoke', at('operator/nyc1.pem'));
    await expectRefusal(() => keys('invite', 'nyc1'), 'revoked');
  });

  it('changes a field with the same key, and an older token does not undo that', async () => {
    const [old, before] = [tokenOf('fra1'), await membershipOf('fra1')];
    await keys('invite', 'fra1:us');
    expect([await changed(joinIn('fra1')), await changed(joinIn('fra1', old))]).toEqual([true, false]);
    expect((await membershipOf('fra1'))?.own).toMatchObject({
      pop: before?.own.pop,
      region: 'us',
      addressesV6: ['::1'],
    });
  });

  it('carries the retirement of the key that it replaces', async () => {
    await keys('pop', '--name', 'fra1', '--region', 'eu', '--force');
    await keys('invite', 'fra1');
    await changed(joinIn('fra1', tokenOf('fra1'), '--force'));
    expect((await membershipOf('fra1'))?.members?.retired).toMatchObject([{ name: 'fra1' }]);
  });
});

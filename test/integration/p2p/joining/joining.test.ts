import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { loadIdentity } from '../../../../node/cluster/identity.ts';
import { openOperator } from '../../../../node/cluster/issue.ts';
import { loadConfig } from '../../../../node/config/config.ts';
import { openRelayClient } from '../../../../node/p2p/joining/relays.ts';
import { VERSION } from '../../../../node/platform/version.ts';
import { GRANT_BYTES } from '../../../../protocol/cluster/joining/grant.ts';
import { openToken } from '../../../../protocol/cluster/joining/invitation.ts';
import { signRequest } from '../../../../protocol/cluster/joining/request.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { presage } from '../../../support/command.ts';
import { freePort } from '../../../support/ports.ts';
import { newKey, startPop, type TestPop } from '../network/cluster.ts';

const directory = scratch(afterAll);
const at = (...names: string[]) => join(directory, ...names);
const keys = (...args: string[]) => presage(['keys', ...args, '--dir', at('operator')]);
const invite = async (...args: string[]) => JSON.parse((await keys('invite', '--json', ...args)).out);
const joinAs = (name: string, token: string, ...args: string[]) =>
  presage(['join', token, '--name', name, '--dir', at(name), ...args]);
const membershipOf = async (name: string) =>
  (await loadIdentity(loadConfig({ file: at(name, 'presage.toml') }), Date.now())).membership!;
const failure = (text: string) => ({ code: 1, err: expect.stringContaining(text) });
const stranger = await openRelayClient();
const address = `/ip4/127.0.0.1/tcp/${await freePort()}`;
let relay: TestPop;

const start = async (name: string, options: object) =>
  startPop(await openOperator(at('operator')), { ...(await membershipOf(name)), ...options });
const submit = (name: string, token: string) =>
  stranger.call(address, ['submit', signRequest({ name }, newKey(), openToken(token))]);

beforeAll(async () => {
  writeFileSync(at('charter.toml'), 'version = 1\nregions = ["eu", "us"]');
  await keys('cluster', '--name', 'cdn');
  await keys('charter', at('charter.toml'));
  const results = await Promise.all([
    joinAs('fra1', (await invite('--bootstrap', address)).token, '--listen', address),
    joinAs(
      'nyc1',
      (await invite()).token,
      '--listen',
      '127.0.0.1:0',
      '--region',
      'us',
      '--address',
      '192.0.2.7',
      '--http',
      '81',
    ),
    keys('approve', 'fra1', 'nyc1'),
  ]);
  for (const { code, err } of results) expect(code, err).toBe(0);
  relay = await start('fra1', { listen: [address] });
});
afterAll(async () => {
  await Promise.all([relay.close(), stranger.close()]);
});

describe('presage join', () => {
  it('founds a cluster without a daemon, and leaves each private key on its machine', async () => {
    const { own, founders } = await membershipOf('fra1');
    expect(own).toMatchObject({ region: 'eu', addressesV4: ['127.0.0.1'] });
    expect(founders?.list.map(({ certificate }) => certificate.name).sort()).toEqual(['fra1', 'nyc1']);
    expect(readdirSync(at('operator')).filter((name) => name.endsWith('.key'))).toEqual(['operator.key']);
    for (const file of readdirSync(at('fra1'))) expect(statSync(at('fra1', file)).mode & 0o777).toBe(0o600);
  });

  it('continues after an interruption, and receives all that the cluster requires', async () => {
    await keys('revoke', popIdOf(newKey()));
    const { token } = await invite();
    expect(await joinAs('sin1', token, '--timeout', '0s')).toMatchObject(failure('JOIN_MISSING'));
    expect((await keys('approve')).out).toMatch(/sin1 .* 127\.0\.0\.1/);
    expect(await keys('approve', 'sin1', '--region', 'asia')).toMatchObject(failure('one of eu, us'));
    await keys('approve', 'sin1', '--region', 'us');
    expect(await joinAs('sin1', token)).toMatchObject({ code: 0 });
    for (const file of ['charter.pem', 'founders.pem', 'revocations.pem']) {
      expect(readFileSync(at('sin1', file))).toEqual(readFileSync(at('operator', file)));
    }
    const pop = await start('sin1', {
      bootstrap: loadConfig({ file: at('sin1/presage.toml') }).p2p.bootstrap,
    });
    await expect.poll(() => relay.versionOf(pop.self)).toBe(VERSION);
    expect(relay.certificateOf(pop.self)).toMatchObject({ name: 'sin1', region: 'us' });
    await pop.close();
  });

  it('keeps key, name, region, addresses and ports when it renews a certificate', async () => {
    const { own } = await membershipOf('nyc1');
    const [joined] = await Promise.all([
      presage(['join', (await invite()).token, '--dir', at('nyc1')]),
      keys('approve', 'nyc1', '--days', '700'),
    ]);
    expect(joined.out.match(/.*→/g)).toEqual([expect.stringMatching(/^valid until/)]);
    expect((await membershipOf('nyc1')).own).toEqual({
      ...own,
      notBefore: expect.any(Number),
      expiry: expect.any(Number),
    });
  });

  it('joins as a new PoP after its key was deleted', async () => {
    rmSync(at('nyc1/pop.key'));
    await Promise.all([joinAs('nyc1', (await invite()).token), keys('approve', 'nyc1', '--force')]);
    expect((await membershipOf('nyc1')).own.addressesV4).toEqual(['127.0.0.1']);
  });

  it('succeeds without a change when it is repeated, and so does its approval', async () => {
    const { token } = await invite();
    await Promise.all([joinAs('osl1', token), keys('approve', 'osl1')]);
    const { own } = await membershipOf('osl1');
    for (const { out } of [
      await joinAs('osl1', token, '--json'),
      await keys('approve', 'osl1', own.pop, '--json'),
    ])
      expect(JSON.parse(out)).toMatchObject({ changed: false });
    expect((await membershipOf('osl1')).own).toEqual(own);
    expect(await keys('approve', 'osl1', '--region', 'us', '--timeout', '0s')).toMatchObject(
      failure('JOIN_MISSING'),
    );
  });

  it('creates no key for an expired token', async () => {
    expect(await joinAs('late', (await invite('--expires', '0s')).token)).toMatchObject(failure('expired'));
    expect(existsSync(at('late'))).toBe(false);
  });
});

describe('presage keys approve', () => {
  it('demands the peer id if a token was stolen, and never accepts the token again', async () => {
    const { token } = await invite();
    await submit('thief', token);
    const joining = joinAs('syd1', token);
    expect(await keys('approve', 'syd1')).toMatchObject(failure('JOIN_CONFLICT'));
    await keys('approve', /12D3KooW\w+/.exec(joining.printed.err)![0]);
    expect(await joining).toMatchObject({ code: 0 });
    expect(await joinAs('thief', token)).toMatchObject(failure('another machine has used this token'));

    await relay.close();
    relay = await start('fra1', { listen: [address] });
    expect(await submit('thief', token)).toEqual(['stored']);
    expect(await keys('approve', 'thief')).toMatchObject(failure('already admitted another machine'));
  });

  it('refuses a cancelled token and the name of another PoP', async () => {
    const { token, path } = await invite();
    await submit('fra1', token);
    expect(await keys('approve', 'fra1')).toMatchObject(failure('belongs to another PoP'));
    rmSync(path);
    expect(await keys('approve', 'fra1', '--force')).toMatchObject(failure('cancelled'));
  });

  it('fails instead of listing nothing if the relay is unreachable', async () => {
    expect(await keys('approve', '--via', '127.0.0.1:1')).toMatchObject(failure('ECONNREFUSED'));
  });

  it('waits for confirmation in a terminal', async () => {
    await submit('ams1', (await invite()).token);
    for (const answer of ['\n', 'y\n']) {
      const stdin = Object.assign(Readable.from([Buffer.from(answer)]), { isTTY: true });
      await presage(['keys', 'approve', 'ams1', '--dir', at('operator')], { stdin });
      expect(existsSync(at('operator/ams1.pem'))).toBe(answer === 'y\n');
    }
  });
});

describe('Relay of a PoP', () => {
  it('accepts the largest grant from the operator, and does not read it from others', async () => {
    const request = signRequest({ name: 'big' }, newKey(), openToken((await invite()).token));
    const grant = new Uint8Array(GRANT_BYTES);
    await stranger.call(address, ['grant', request, grant]);
    expect(relay.metrics.total('errors_total', { code: 'WIRE_TOO_LARGE' })).toBe(1);
    const operator = await openRelayClient((await openOperator(at('operator'))).key);
    expect(await operator.call(address, ['grant', request, grant])).toEqual(['stored']);
    expect((await stranger.call(address, ['submit', request]))[1]?.length).toBe(GRANT_BYTES);
    await operator.close();
  });
});

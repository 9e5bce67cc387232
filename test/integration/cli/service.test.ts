import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { decideSettings, type Member } from '../../../node/cli/service/settings.ts';
import { isEdited, unitFor } from '../../../node/cli/service/unit.ts';
import { refuseOtherPop } from '../../../node/cluster/service-identity.ts';
import { previewCharter } from '../../../node/cluster/standalone.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { httpListeners } from '../../../node/config/listeners.ts';
import { openCharter } from '../../../protocol/cluster/charter/document.ts';
import { openApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import { PRESAGE, scratch } from '../../e2e/daemon.ts';
import { presageIn } from '../../support/command.ts';
import { ROOT } from '../../support/package.ts';
import { installed } from '../../support/programs.ts';

const ORIGIN = 'http://192.0.2.1:9000';
/** Its many hosts make a token longer than a line of a terminal. */
const CHARTER = `regions = ["eu"]\nacme = { acceptTerms = true }
[[sites]]\nid = "www"\norigin = "${ORIGIN}"\ncertificate = "auto"\nhttpsRedirect = true\nzone = "cdn.example.net"
hosts = ${JSON.stringify(['www.example.net', ...Array.from({ length: 90 }, (_, at) => `${'a'.repeat(30)}${at}.example.net`)])}\n`;

const directory = scratch(afterAll);
const at = (...names: string[]) => join(directory, ...names);
const tokenOf = (name: string) => readFileSync(at('operator/tokens', name), 'utf8').trim();
let member: Member;

beforeAll(async () => {
  writeFileSync(at('charter.toml'), CHARTER);
  for (const line of [
    'cluster --name cdn',
    `charter ${at('charter.toml')}`,
    'invite fra1@192.0.2.10 nyc1 --bootstrap 127.0.0.1:1',
  ])
    expect(await presageIn(directory, 'keys', ...line.split(' '), '--dir', at('operator'))).toMatchObject({
      code: 0,
    });
  const { own, grant, cluster } = openApprovedToken(tokenOf('fra1'));
  member = { own, charter: openCharter(grant.charter, cluster.operatorKey, own.genesis).charter };
});

type Flags = Record<string, string | string[]>;
const BOTH = ['http://:80', 'https://:443'];
/** The flags of the commands in the manual. `join` stands for a token. */
const COMMANDS: Record<string, Flags> = {
  readme: { origin: 'https://origin.example.net', 'origin-host': 'origin.example.net' },
  install: { origin: 'https://origin.example.net', hosts: ['www.example.net'], http: [':80'] },
  trial: { origin: 'http://127.0.0.1:9000', preset: 'static', trial: 'on' },
  preset: { origin: 'http://127.0.0.1:9000', preset: 'static' },
  domain: {
    ...{ name: 'fra1', address: ['192.0.2.10'], origin: ORIGIN },
    ...{ domain: ['www.example.net'], 'accept-terms': 'on', zone: 'cdn.example.net' },
  },
  join: { join: 'TOKEN' },
  bare: {},
};

/** Returns the settings after some commands, or throws the refusal of one. */
function settingsAfter(...commands: Flags[]) {
  let state = { table: {}, kept: [] as readonly string[], isMember: false };
  for (const { join: token, ...flags } of commands) {
    const isMember = state.isMember || token !== undefined;
    state = { ...decideSettings(state.table, { flags }, isMember ? member : undefined), isMember };
  }
  return state;
}

describe('start --service', () => {
  const names = Object.keys(COMMANDS);
  const REFUSED: Record<string, string> = {
    'install domain': 'http.listen = :80 in /etc/presage/presage.toml has no address',
    'install join': 'http.listen = :80 in /etc/presage/presage.toml has no address',
    'domain install': '--http :80 has no address',
    ...Object.fromEntries(
      ['readme', 'install', 'trial', 'preset', 'domain'].map((last) => [
        `join ${last}`,
        'would have no effect',
      ]),
    ),
    ...Object.fromEntries(names.map((last) => [`bare ${last}`, 'no site is configured'])),
  };

  it.each(names.flatMap((first) => names.map((last) => [first, last] as const)))(
    'serves as the last command says, or refuses it: %s, then %s',
    (first, last) => {
      const [one, other] = [COMMANDS[first]!, COMMANDS[last]!];
      const refusal = REFUSED[`${first} ${last}`];
      if (refusal) return expect(() => settingsAfter(one, other)).toThrow(refusal);
      const { table, isMember } = settingsAfter(one, other);
      expect(settingsAfter(one, other, other).table).toEqual(table);
      if (isMember) return expect(table).not.toHaveProperty('http');
      const config = loadConfig({ file: at('presage.toml'), table });
      const [site] = previewCharter(config).sites;
      expect(site?.origin).toBe(other.origin ?? one.origin);
      expect(httpListeners(config.http).some(({ secure }) => secure)).toBe(site?.httpsRedirect === true);
    },
  );

  it('names the settings that it has kept, as far as they have an effect', () => {
    const { trial, preset, join: token } = COMMANDS;
    expect(settingsAfter(trial!, preset!).kept).toEqual(['trial = on']);
    expect(settingsAfter({ ...trial, 'storage-budget': '1GiB' }, token!).kept).toEqual([
      'storage.budget = 1GiB',
    ]);
  });

  it.each([{ http: BOTH }, { 'http-trusted': ['10.0.0.1'] }])(
    'accepts a redirect to HTTPS with %j',
    (flags) => {
      for (const last of [COMMANDS.domain, COMMANDS.join])
        expect(settingsAfter(COMMANDS.install!, { ...last, ...flags }).table).toHaveProperty('http');
    },
  );

  it('refuses a zone while an earlier command has turned DNS off', () => {
    expect(() => settingsAfter({ origin: ORIGIN, dns: ['off'] }, COMMANDS.domain!)).toThrow(
      'needs a DNS server',
    );
  });

  it.each([
    [{ domain: ['shop.example.net'] }, 'presage apply'],
    [{ preset: 'static' }, 'presage apply'],
    [{ 'http-https-redirect': 'off' }, 'presage apply'],
    [{ address: ['192.0.2.99'] }, 'keys renew'],
  ])('refuses %j on a member', (flags, remedy) => {
    expect(() => settingsAfter(COMMANDS.join!, flags)).toThrow(
      expect.objectContaining({ remedy: expect.stringContaining(remedy) }),
    );
  });

  it('tells an edited unit from its own', () => {
    const unit = unitFor(readFileSync(join(ROOT, 'node/examples/systemd/presage.service'), 'utf8'), [
      '/opt/a $&%/node',
      '/b',
    ]);
    expect(unit).toContain('ExecStart="/opt/a $$&%%/node" "/b" start');
    expect(isEdited(unit)).toBe(false);
    for (const edited of [unit.replace('/b', '/c'), `${unit}[Service]\nNice=1\n`, ''])
      expect(isEdited(edited)).toBe(true);
  });
});

describe('The service of a member', () => {
  it('refuses a file that would take its identity or its cache', async () => {
    for (const name of ['fra1', 'nyc1']) await presageIn(directory, 'join', tokenOf(name), '--dir', at(name));
    const last = { dataDir: at('fra1/.presage'), certificate: at('fra1/pop.pem') };
    mkdirSync(join(last.dataDir, 'db'), { recursive: true });
    const start = (pop: string | undefined, dataDir: string) =>
      refuseOtherPop(
        loadConfig({ file: pop && at(pop, 'presage.toml'), flags: { 'data-dir': dataDir } }),
        last,
      );
    await start('fra1', last.dataDir);
    await expect(start(undefined, at('empty'))).rejects.toThrow('would start a standalone PoP in');
    await expect(start('nyc1', last.dataDir)).rejects.toThrow('would start nyc1');
    await expect(start('fra1', at('empty'))).rejects.toThrow(`would start fra1 in ${at('empty')}`);
    rmSync(last.dataDir, { recursive: true });
    await start('fra1', at('empty'));
  });
});

describe.runIf(process.platform === 'linux' && installed('script'))('A token in a terminal', () => {
  async function paste(folder: string, keys: string) {
    const child = spawn('script', ['-qefc', '"$NODE" "$PRESAGE" join - --dir "$DIR"', '/dev/null'], {
      env: { ...process.env, NODE: process.execPath, PRESAGE, DIR: at(folder) },
    });
    let shown = '';
    child.stdout.on('data', (data) => {
      shown += data;
    });
    await expect.poll(() => shown, { timeout: 60_000 }).toContain('Paste the token');
    child.stdin.write(keys);
    const [code] = await once(child, 'close');
    return { code, shown, hasJoined: existsSync(at(folder, 'pop.pem')) };
  }

  it.each([
    ['one line', (token: string) => token],
    ['many lines', (token: string) => token.replace(/.{72}(?!$)/g, '$&\r')],
  ])('is read whole from %s, and not shown', async (folder, wrap) => {
    const token = tokenOf('fra1');
    expect(token.length).toBeGreaterThan(4_095);
    const result = await paste(folder, `${wrap(token)}\r`);
    expect(result).toMatchObject({ code: 0, hasJoined: true });
    expect(result.shown).not.toContain(token.slice(0, 40));
  });

  it('can be cancelled', async () => {
    expect(await paste('cancelled', 'presage2_\x03')).toMatchObject({ code: 1, hasJoined: false });
  });
});

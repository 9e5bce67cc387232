import {
  appendFileSync,
  chownSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { explainPop } from '../../../../node/cluster/implied-settings.ts';
import { type ConfigSources, loadConfig } from '../../../../node/config/config.ts';
import { withoutUnbindable } from '../../../../node/daemon/implied-listeners.ts';
import { KeptSockets } from '../../../../node/daemon/kept-sockets.ts';
import { joinAtStart } from '../../../../node/p2p/joining/enrollment.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { commandIo, presageIn } from '../../../support/command.ts';
import { freePort } from '../../../support/ports.ts';
import { silentLog } from '../../../support/step-clock.ts';

const CHARTER = `regions = ["eu"]\nacme = { acceptTerms = true }
[[sites]]\nid = "www"\nhosts = ["www.test"]\norigin = "http://127.0.0.1:9"\ncertificate = "auto"\nzone = "cdn.test"\n`;
/** No machine that runs the tests has this address, so the PoP is behind NAT. */
const PUBLIC = '203.0.113.77';
let directory: string;
const at = (...names: string[]) => join(directory, ...names);
const SETTINGS = 'pop/.presage/cluster/presage.toml';
const tokenOf = (name: string) => readFileSync(at('operator/tokens', name), 'utf8');

async function run(cwd: string, ...args: string[]): Promise<string> {
  const { code, said } = await presageIn(at(cwd), ...args);
  expect(code, said).toBe(0);
  return said;
}
const start = (cwd: string) =>
  joinAtStart(tokenOf('a'), loadConfig({ cwd: at(cwd) }), commandIo({ out: '', err: '' }));
const keys = (line: string) => run('.', 'keys', ...line.split(' '), '--dir', at('operator'));

async function valuesOf(sources: ConfigSources = {}) {
  const { entries } = await explainPop({ cwd: at('pop'), ...sources });
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]));
}

beforeEach(async () => {
  directory = scratch(onTestFinished);
  mkdirSync(at('pop'));
  writeFileSync(at('charter.toml'), CHARTER);
  await keys('cluster --name cdn');
  await keys(`charter ${at('charter.toml')}`);
  await keys(`invite a@${PUBLIC} b --bootstrap 127.0.0.1:1`);
});

describe('A PoP that joins', () => {
  it('gets the same files from `join` as from `start --join`, and none has its address', async () => {
    await run('pop', 'join', tokenOf('a'));
    await start('other');
    const read = (folder: string, file: string) => readFileSync(at(folder, file), 'utf8');
    for (const file of ['pop.key', 'pop.pem', 'charter.pem'])
      expect(read('pop', file)).toBe(read('other/.presage/cluster', file));
    for (const folder of ['pop', 'other/.presage/cluster'])
      expect(read(folder, 'presage.toml')).not.toMatch(/listen =|announce/);
  });

  it('takes listeners and its public address from the certificate, however it is started', async () => {
    await start('pop');
    await run('.', 'join', tokenOf('a'), '--dir', 'apart');
    const file = at('apart/presage.toml');
    for (const sources of [{}, { file }, { file, flags: { 'data-dir': 'x' } }])
      expect(await valuesOf(sources)).toMatchObject({
        'http.listen': expect.stringMatching(/^http:\/\/0.0.0.0:80, ?https:\/\/0.0.0.0:443$/),
        'p2p.announce': expect.stringMatching(`^/ip4/${PUBLIC}/tcp/7400`),
        'p2p.bootstrap': '/ip4/127.0.0.1/tcp/1',
      });
  });

  it('follows a new address, which the operator must also give to the DNS provider', async () => {
    await start('pop');
    expect(await keys('renew a --address 127.0.0.1')).toContain(
      `${PUBLIC} for a.ns.cdn.test: change it to 127.0.0.1`,
    );
    await keys('invite a');
    await run('pop', 'join', tokenOf('a'));
    expect(await valuesOf()).toMatchObject({ 'dns.listen': '127.0.0.1:53', 'p2p.announce': '' });
    expect(await keys('retire a')).toContain('a.ns.cdn.test: delete it');
  });

  it('keeps what an earlier release has written, also when it joins again', async () => {
    await start('pop');
    const earlier = readFileSync(at(SETTINGS), 'utf8').replace('autoListen = "on"\n', '');
    writeFileSync(at(SETTINGS), `${earlier}\n[dns]\nlisten = "${PUBLIC}:53"\n`);
    await keys('invite a --days 9');
    await run('pop', 'join', tokenOf('a'));
    expect(await valuesOf()).toMatchObject({ 'http.listen': '127.0.0.1:8080', 'dns.listen': `${PUBLIC}:53` });
  });

  it('does without a listener that it cannot bind, unless the operator has chosen it', async () => {
    const [taken, free] = [await freePort(), await freePort()];
    const server = createServer().listen(taken);
    onTestFinished(() => void server.close());
    await keys(`invite a --http ${taken} --https ${free}`);
    await start('pop');
    appendFileSync(at(SETTINGS), `\n[dns]\nlisten = "${PUBLIC}:${free}"\n`);
    const open = async (flags = {}) =>
      withoutUnbindable(await explainPop({ cwd: at('pop'), flags }), await KeptSockets.open({}, silentLog));
    expect(await open()).toMatchObject({
      config: { http: { listen: [{ port: free }] }, dns: { listen: [] } },
      problems: [
        {
          what: expect.stringContaining('(from the certificate) is closed, because another program uses it'),
        },
        {
          what: expect.stringContaining(
            `(from ${at(SETTINGS)}) is closed, because this machine does not have`,
          ),
        },
      ],
    });
    expect((await open({ http: `:${taken}`, dns: `${PUBLIC}:53` })).problems).toEqual([]);
  });

  it.runIf(process.getuid?.() === 0)('gives its files to the owner of the directory', async () => {
    chownSync(at('pop'), 4242, 4242);
    await run('pop', 'join', tokenOf('a'));
    const files = readdirSync(at('pop'), { recursive: true, encoding: 'utf8' });
    expect(new Set(files.map((file) => statSync(at('pop', file)).uid))).toEqual(new Set([4242]));
  });
});

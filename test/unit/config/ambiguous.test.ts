import { generateKeyPairSync } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { createDispatcher } from '../../../node/admin/rpc/dispatch.ts';
import { charterFromTable } from '../../../node/cluster/charter-toml.ts';
import { standaloneGenesis } from '../../../node/cluster/standalone.ts';
import { ambiguityOf } from '../../../node/config/ambiguous.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { readToml } from '../../../node/config/toml.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { presage } from '../../support/command.ts';

const directory = mkdtempSync(join(tmpdir(), 'presage-amounts-'));
afterAll(() => rmSync(directory, { recursive: true }));

function read(toml: string) {
  writeFileSync(join(directory, 'a.toml'), toml);
  return readToml(join(directory, 'a.toml'));
}

describe('An amount with two readings', () => {
  it.each([
    ['1.000GB/30d', '1000GB/30d', '1GB/30d'],
    ['1.500 MiB/s', '1500 MiB/s', '1.5 MiB/s'],
    ['1.125GiB', '1125GiB', '1.1250GiB'],
    ['+86.400s', '+86400s', '+86.4s'],
    ['/mnt/a=2.000GB', '/mnt/a=2000GB', '/mnt/a=2GB'],
    ['100mb/s', '100MB/s', '12.5MB/s'],
    ['+2M', '+2m', '+60d'],
    ['1TB/m', '1TB/60s', '1TB/30d'],
  ])('%s gets a spelling for each that is accepted', (typed, ...spellings) => {
    for (const spelling of spellings) {
      expect(ambiguityOf(typed)).toContain(`"${spelling}"`);
      expect(ambiguityOf(spelling)).toBeUndefined();
    }
  });

  it.each([
    '0.125GiB',
    '1.5GB',
    '1000.000s',
    '600/m',
    '24,168',
    '2%,10%',
    '192.168.100.200',
    '2026-12-01T20:00:10.000Z',
    '/mnt/1.000/a=1GB',
  ])('is not %s', (typed) => expect(ambiguityOf(typed)).toBeUndefined());

  it.each([
    ['[[sites]]\nrules = [{ volume = "1.000GB/30d" }]', 'sites.rules.volume = "1.000GB/30d"'],
    ['[[sites]]\nlifetime = { 404 = "1M" }', 'sites.lifetime.404 = "1M"'],
    ['[[sites]]\nrate = {limit="5/s",burst=1.000}', 'sites.rate.burst = 1.000'],
    ['# 2.000 is too many\n[http]\nconnections = 10.000\r\n', 'http.connections = 10.000'],
    ['storage.disks = ["/a=1GB", "/b=1.000GB"]', 'storage.disks = "/b=1.000GB"'],
  ])('is refused in the TOML %j', (toml, named) =>
    expect(() => read(toml)).toThrow(`a.toml: ${named}: it can be read in two ways`),
  );

  it('is not looked for in names, texts, comments and positions', () => {
    const toml =
      'name = "3M" # 1.000\ngeo.position = [50.110, 8.682]\n[[sites]]\nbody = "a = 1.000 "\nconcurrency = 1';
    expect(read(toml).table).toMatchObject({
      geo: { position: [50.11, 8.682] },
      sites: [{ body: 'a = 1.000 ' }],
    });
  });

  it.each(['PRESAGE_STORAGE_BUDGET=1.000GB', 'PRESAGE_HTTP_CONNECTIONS=1.000'])(
    'is refused in %s',
    (setting) => {
      const env = Object.fromEntries([setting.split('=')]);
      expect(() => loadConfig({ env, cwd: directory })).toThrow('two ways');
    },
  );

  it.each([
    'config --storage-budget 1.000GB',
    'preload list.txt --keep=1M',
    'announce http://a.test/ --at +1h --expect 10.000',
    'simulate --log a.log --storage 1,500MB',
    'predict --horizon 2 --season 2,016',
    'keys pop --name a --days 1.000',
    'sign http://a.test/ --expires 3.600s',
  ])('is a usage error in presage %s', async (line) =>
    expect(await presage(line.split(' '), { cwd: directory })).toMatchObject({
      code: 2,
      err: expect.stringContaining('two ways'),
    }),
  );

  it('is refused as a count in RPC', async () => {
    const body = '{"jsonrpc":"2.0","id":7,"method":"announce","params":{"expect":10.000}}';
    const reply = await createDispatcher([], () => undefined).answer(body, { signal: AbortSignal.any([]) });
    expect(JSON.parse(reply ?? '')).toMatchObject({
      id: 7,
      error: {
        code: -32_602,
        message: expect.stringContaining('expect: 10.000: it can be read in two ways'),
      },
    });
  });

  it('stays valid in a charter that is signed already', () => {
    const { privateKey } = generateKeyPairSync('ed25519');
    const genesis = standaloneGenesis(privateKey);
    const rules = [{ volume: '1.000GB/30d', lifetime: '1M' }];
    const sites = [{ id: 'shop', hosts: ['*'], origin: 'http://o', rules }];
    const charter = charterFromTable({ version: 1, regions: ['eu'], sites }, 'test', genesis, privateKey);
    const opened = openCharter(
      encodeCharter(charter, genesis, privateKey),
      rawPublicKey(privateKey),
      genesis,
    );
    expect(opened.charter.sites[0]?.rules).toMatchObject(rules);
  });
});

import { homedir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { PublicIndex } from './programs/public-index.ts';
import { filesOf } from './scenarios/repository.ts';
import { Stage, writeFiles } from './stage.ts';

const PIP = '/usr/bin/pip3';

// Each client has a PoP as its proxy, so that all PoPs have one name. A link that still led to the file host would get 421.
describe.runIf(installed(PIP, 'uv', 'cargo', 'zip'))('An index with its files at another host', () => {
  const stage = new Stage();
  const index = new PublicIndex(stage);
  let cluster: TestCluster;
  const proxyAt = (pop: number) => ({ http_proxy: cluster.pops[pop]!.ready.http! });
  const fetched = (part = '') => index.log.filter((line) => line.startsWith('files') && line.includes(part));

  async function install(client: 'pip' | 'uv', pop: number, name: string, login = ''): Promise<string[]> {
    const target = stage.folder(client);
    const common = [`--index-url=http://${login}pypi.test/simple/`, `--target=${target}`, name];
    const env = { ...proxyAt(pop), PIP_CONFIG_FILE: '/dev/null', UV_PYTHON_DOWNLOADS: 'never' };
    await (client === 'pip'
      ? stage.run(
          PIP,
          [
            'install',
            '--disable-pip-version-check',
            '--no-cache-dir',
            '--retries=0',
            '--trusted-host=pypi.test',
            ...common,
          ],
          { env },
        )
      : stage.run(
          'uv',
          ['pip', 'install', '--no-config', '--no-cache', '--python=/usr/bin/python3', ...common],
          { env },
        ));
    return filesOf(target, /METADATA$/).map((path) => path.replace(/\.dist-info.*/, ''));
  }

  async function cargoFetch(pop: number): Promise<string[]> {
    const cwd = stage.folder('cargo');
    writeFiles(cwd, {
      'Cargo.toml': '[package]\nname = "project"\nversion = "1.0.0"\n[dependencies]\ngear = "1"\n',
      'src/lib.rs': '',
      'home/config.toml': `source.crates-io.replace-with = "test"\nsource.test.registry = "sparse+http://crates.test/"\nnet.retry = 0`,
    });
    // If cargo comes from rustup, it must find the installed toolchain, and download none.
    const rustup = {
      RUSTUP_HOME: process.env.RUSTUP_HOME ?? join(homedir(), '.rustup'),
      RUSTUP_AUTO_INSTALL: '0',
    };
    await stage.run('cargo', ['fetch'], {
      cwd,
      env: { CARGO_HOME: join(cwd, 'home'), ...rustup, ...proxyAt(pop) },
    });
    return filesOf(join(cwd, 'home'), /\.crate$/).map((path) => path.replace(/.*\//, ''));
  }

  beforeAll(async () => {
    await index.listen();
    const common = `fileHosts = ["${index.fileHost}"]\nwatchInterval = "2s"`;
    const crates = `id = "crates"\nhosts = ["crates.test"]\norigin = "${index.origin}"\npublicUrl = "http://crates.test"`;
    cluster = await startCluster(stage.folder('cluster'), 2, {
      origin: index.origin,
      site: `preset = "pypi"\n${common}\n[[sites]]\n${crates}\npreset = "cargo"\n${common}`,
      charter: (toml) => toml.replace('hosts = ["*"]', 'hosts = ["pypi.test"]'),
      waitsForPeers: true,
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
  });

  afterAll(() => stage.close());

  it.each([
    ['pip', 'json'],
    ['pip', 'html'],
    ['uv', 'json'],
    ['uv', 'html'],
  ] as const)('sends each file once for %s at two PoPs, with pages in %s', async (client, form) => {
    const name = client + form;
    index.hasJson = form === 'json';
    await index.addWheel(name, 1, [`${name}lib`]);
    await index.addWheel(`${name}lib`, 1, [], 3_000_000);
    expect(await install(client, 0, name)).toEqual([`${name}-1.0`, `${name}lib-1.0`]);
    const first = fetched(name);
    expect(await install(client, 1, name)).toEqual([`${name}-1.0`, `${name}lib-1.0`]);
    expect(fetched(name)).toEqual([...new Set(first)]);
  });

  it('gives the login of a client to no file host', async () => {
    await index.addWheel('guarded', 1);
    expect(await install('pip', 0, 'guarded', 'ann:secret@')).toEqual(['guarded-1.0']);
    expect(index.fileHeaders.filter(({ authorization }) => authorization)).toEqual([]);
  });

  it('sends each crate once for cargo at two PoPs', async () => {
    await index.addCrate('gear', '1.0.0');
    for (const pop of [0, 1]) expect(await cargoFetch(pop)).toEqual(['gear-1.0.0.crate']);
    expect(fetched('gear')).toHaveLength(1);
  });

  it('has its new versions replicated before a client requests them', async () => {
    const checks = (path: string) => index.log.filter((line) => line === `index 304 ${path}`).length;
    await until(
      'both indexes are watched',
      () => checks('/simple/pipjson/') > 1 && checks('/ge/ar/gear') > 1,
    );
    await index.addWheel('pipjson', 2);
    await index.addCrate('gear', '1.1.0');
    await until(
      'the files are fetched',
      () => fetched('pipjson-2.0').length === 2 && fetched('1.1.0').length === 1,
    );
    await until('clients get them', async () => (await install('pip', 1, 'pipjson')).includes('pipjson-2.0'));
    await until('cargo gets it', async () => (await cargoFetch(1)).includes('gear-1.1.0.crate'));
    expect([fetched('pipjson-2.0').length, fetched('1.1.0').length]).toEqual([2, 1]);
  });
});

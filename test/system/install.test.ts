import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, type TestContext } from 'vitest';
import { VERSION } from '../../node/platform/version.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { canCreateMachines, Machines } from '../support/machines.ts';
import { execute, install, pack, ROOT } from '../support/package.ts';
import { freePort } from '../support/ports.ts';
import { available, installed } from '../support/programs.ts';

const PYTHON = '/usr/bin/python3';
/** The oldest version that `engines` allows. */
const OLDEST_NODE = '26.0.0';
const SLOW = { timeout: 240_000, interval: 1000 };
const directory = scratch(afterAll);
const program = join(directory, 'global/bin/presage');
const PATH = `${dirname(program)}:${dirname(process.execPath)}:${process.env.PATH}`;
const example = (path: string) => join(directory, 'global/lib/node_modules/presage/node/examples', path);
let files: string[];
let packedPath: string;

function folder(name: string): string {
  mkdirSync(join(directory, name), { recursive: true });
  return join(directory, name);
}

function needs({ skip }: TestContext, command: string, ...args: string[]): void {
  skip(!available([command, ...args].join(' '), spawnSync(command, args).status === 0));
}

/** Installs a version of Node from npm, and returns its path. */
async function nodeOf(version: string): Promise<string> {
  await install(`node-${process.platform}-${process.arch}@${version}`, folder(version));
  return join(folder(version), 'bin/node');
}

beforeAll(async () => {
  const packed = await pack(folder('context'));
  files = packed.files;
  packedPath = packed.path;
  await install(packed.path, folder('global'));
});

/** Expects each required dependency of an installed Presage in the version of the lock file. */
function expectLocked(root: string): void {
  const read = (...path: string[]) => JSON.parse(readFileSync(join(...path), 'utf8'));
  const locked = Object.entries<{ version: string; dev?: true; optional?: true; devOptional?: true }>(
    read(ROOT, 'package-lock.json').packages,
  );
  for (const [path, { version, dev, optional, devOptional }] of locked)
    if (!dev && !optional && !devOptional)
      expect(
        read(existsSync(join(root, path)) ? root : join(root, '../..'), path, 'package.json').version,
        path,
      ).toBe(version);
}

/** Checks the types of the manual's programs in a project that has Presage, and runs the first against a PoP. */
async function expectClient(cwd: string, dataDir: string): Promise<void> {
  const page = readFileSync(join(ROOT, 'docs/reference/programs.md'), 'utf8');
  const programs = Array.from(page.matchAll(/```ts\n(.*?)```/gs), ([, code = '']) => code);
  const mistakes = ["presage.call('purge', { tagg: 'a' })", "presage.call('prge', {})", 'missing[0].nmae'];
  writeFileSync(
    join(cwd, 'all.mts'),
    [...programs, ...mistakes.map((code) => `// @ts-expect-error\n${code};`)].join('\n'),
  );
  const types = ['--types', 'node', '--typeRoots', join(ROOT, 'node_modules/@types')];
  const flags = ['--noEmit', '--strict', '--module', 'nodenext', ...types, 'all.mts'];
  expect(spawnSync(join(ROOT, 'node_modules/.bin/tsc'), flags, { cwd, encoding: 'utf8' })).toMatchObject({
    status: 0,
    stdout: '',
  });
  writeFileSync(join(cwd, 'purge.mts'), programs[0]!.replace('/var/lib/presage', dataDir));
  expect((await execute(process.execPath, ['purge.mts'], { cwd })).stdout).toMatch(/^\S+ after \d+ ms\n$/);
}

describe('Package', () => {
  it('installs the versions that were tested', () =>
    expectLocked(join(directory, 'global/lib/node_modules/presage')));

  it.each(['file', 'git'])('gives a project a client with types, from %s', async (source) => {
    const cwd = folder(`project-${source}`);
    writeFileSync(join(cwd, 'package.json'), '{}');
    await execute(
      'npm',
      ['install', '--prefer-offline', '--no-audit', source === 'git' ? `git+file://${ROOT}` : packedPath],
      { cwd },
    );
    expectLocked(join(cwd, 'node_modules/presage'));
    const daemon = await startDaemon(join(cwd, 'data'), ['--origin', `http://127.0.0.1:${await freePort()}`]);
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    await expectClient(cwd, daemon.dataDir);
  });

  it('contains only the program with its dependencies, its documentation and the examples', () => {
    const needed =
      /^(node_modules\/.*|dist\/.*\.(js|d\.ts|json|html|css|svg|txt|toml)|docs\/.*|node\/examples\/.*|[A-Z]+(\.md)?|package\.json)$/;
    expect(files.filter((file) => !needed.test(file) || /^(?!node_modules).*test\//.test(file))).toEqual([]);
  });

  it.each([OLDEST_NODE, process.versions.node])('runs a PoP on Node %s', async (version) => {
    const node = version === process.versions.node ? process.execPath : await nodeOf(version);
    const [edge, rpc] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
    const options = { cwd: folder(`pop-${version}`) };
    const daemon = spawn(
      node,
      [program, 'start', '--http', edge, '--dns', 'off', '--rpc', rpc, '--origin', `http://${rpc}`],
      options,
    );
    onTestFinished(() => void daemon.kill('SIGKILL'));
    expect(String(await Promise.race([once(daemon.stdout, 'data'), once(daemon, 'exit')]))).toMatch(/^ready/);
    for (const path of ['/', '/dashboard/main.js', '/dashboard/page.css'])
      expect((await http({ url: `http://${rpc}${path}` })).status).toBe(200);
    expect((await http({ url: `http://${edge}/` })).headers['cache-status']).toContain('fwd=');
    expect(await execute(node, [program, 'peers'], options)).toEqual({
      stdout: expect.stringContaining(VERSION),
      stderr: '',
    });
    if (node === process.execPath) await expectClient(folder('global/lib'), join(options.cwd, '.presage'));
    daemon.kill();
    expect(await once(daemon, 'exit')).toEqual([0, null]);
  });

  it(
    'installs a command from a git URL',
    async () => {
      await install(`git+file://${ROOT}`, folder('git'));
      const { stdout } = await execute(process.execPath, [join(folder('git'), 'bin/presage'), 'config']);
      expect(stdout).toContain('http.listen');
      expectLocked(join(folder('git'), 'lib/node_modules/presage'));
    },
    SLOW.timeout,
  );

  it.each(['12.22.12', '24.0.0'])('names the required version in one line on Node %s', async (version) => {
    await expect(execute(await nodeOf(version), [program, '--help'])).rejects.toMatchObject({
      code: 1,
      stderr: `Presage needs Node 26 or later, but this is Node ${version}.\n`,
    });
  });
});

describe('systemd unit', () => {
  it('passes systemd-analyze, with an exposure of at most 2.2', async (context) => {
    needs(context, 'systemd-analyze', '--version');
    const unit = join(folder('systemd'), 'presage.service');
    writeFileSync(
      unit,
      readFileSync(example('systemd/presage.service'), 'utf8').replace(
        'ExecStart=presage',
        `ExecStart=${program}`,
      ),
    );
    const { stderr } = await execute('systemd-analyze', ['verify', unit]);
    // An older systemd ignores this system call, with a warning.
    expect(stderr.replace(/.*\bcachestat\b.*/, '')).not.toContain('presage');
    await execute('systemd-analyze', ['security', '--offline=true', '--threshold=22', unit]);
  });
});

describe('Dockerfile', () => {
  it('builds an image whose user can run Presage and write to its volume', async (context) => {
    needs(context, 'buildah', '--version');
    context.skip(!available('the right to create namespaces', canCreateMachines()));
    const store = ['--root', folder('images'), '--runroot', folder('run'), '--storage-driver', 'vfs'];
    const env = { ...process.env, BUILDAH_ISOLATION: 'chroot', BUILDAH_FORMAT: 'docker' };
    const buildah = async (...args: string[]) =>
      (await execute('buildah', [...store, ...args], { env })).stdout.trim();
    const npm = async (key: string) => (await execute('npm', ['config', 'get', key])).stdout.trim();

    // The base image borrows the programs of this machine, so that the test needs no image registry.
    const base = await buildah('from', 'scratch');
    const root = await buildah('mount', base);
    for (const name of ['bin', 'lib', 'lib64']) symlinkSync(`usr/${name}`, join(root, name));
    const settings = ['prefix=/opt', 'cache=/cache', 'offline=true', `registry=${await npm('registry')}`];
    await buildah(
      'config',
      '--env=PATH=/node:/opt/bin:/usr/local/bin:/usr/bin',
      ...settings.map((one) => `--env=npm_config_${one}`),
      base,
    );
    await buildah('commit', base, 'base');
    const mounts = [
      '/usr:/usr:ro',
      `${dirname(process.execPath)}:/node:ro`,
      `${await npm('cache')}:/cache`,
    ].map((one) => `--volume=${one}`);

    const source = [
      '--file',
      example('docker/Dockerfile'),
      '--ignorefile',
      join(ROOT, '.dockerignore'),
      folder('context'),
    ];
    await buildah('build', ...mounts, '--build-arg=NODE_IMAGE=localhost/base', '--tag=presage', ...source);
    const script = 'id -u; presage keys cluster --name test; presage config';
    expect(
      await buildah('run', ...mounts, await buildah('from', 'presage'), '/bin/sh', '-ec', script),
    ).toMatch(/^1000\ncluster .*0\.0\.0\.0:8080/s);
  });
});

/** Creates machines that know each other's names, and runs the commands of containers on them. */
async function containers(context: TestContext, names: readonly string[]) {
  context.skip(!available('the right to create namespaces', canCreateMachines()));
  const addresses = names.map((name, index) => [name, `192.0.2.${index + 1}`]);
  const machines = await Machines.create(Object.fromEntries(addresses));
  onTestFinished(() => machines.close());
  const hosts = join(directory, 'hosts');
  writeFileSync(
    hosts,
    addresses.map(([name, address]) => `${address} ${name} ${name}.presage-peers\n`).join(''),
  );
  for (const name of names) machines.setUp(name, `mount --bind ${hosts} /etc/hosts`);
  const mounted = (text: string) =>
    text.replaceAll('/tokens', folder('tokens')).replace('/charter.toml', example('docker/charter.toml'));
  return async (name: string, command: readonly string[], env: object = {}) => {
    const options = { cwd: folder(name), env: { ...env, PATH, NODE_COMPILE_CACHE: folder('compiled') } };
    const { output, exited } = machines.start(name, command.map(mounted), options);
    return { code: await exited, ...output };
  };
}

describe('Compose file', () => {
  async function readServices(context: TestContext) {
    needs(context, 'docker-compose', '--version');
    const { stdout: input } = await execute('docker-compose', [
      '--file',
      example('docker/compose.yaml'),
      'config',
    ]);
    const json = spawnSync(
      PYTHON,
      ['-c', 'import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)'],
      { input },
    );
    const services: Record<string, { entrypoint: string[]; environment?: object }> = JSON.parse(
      String(json.stdout).replaceAll('$$', '$'),
    ).services;
    return services;
  }

  it('passes docker-compose', async (context) => {
    expect(Object.keys(await readServices(context)).sort()).toEqual([
      'fra1',
      'nyc1',
      'operator',
      'origin',
      'sin1',
    ]);
  });

  it('has commands that form a cluster of three', async (context) => {
    const services = await readServices(context);
    const run = await containers(context, Object.keys(services));
    const jobs = Object.entries(services).map(([name, { entrypoint, environment }]) =>
      run(name, entrypoint, environment),
    );
    expect(await Promise.race(jobs)).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('Approved fra1, nyc1, sin1'),
    });
    await expect
      .poll(async () => (await presage(['status'], { cwd: folder('sin1') })).out, SLOW)
      .toMatch(/agreed.*2 of 2 connected/s);
    // A PoP connects to its peers before it opens its HTTP port.
    await expect
      .poll(async () => (await run('operator', ['curl', 'http://nyc1:8080/a'])).stdout, SLOW)
      .toBe('The origin was asked for /a\n');
    expect((await run('nyc1', ['presage', 'doctor'])).stdout).toMatch(/^ok +peers +2 of 2 connected/m);
  });
});

const NEW_RULE = 'rules = [{ path = ["/new"], respond = 204 }]\n';

/** Kubernetes needs a container engine, so the test starts the pods. This hands it the secret, and forwards a port. */
const KUBECTL = `#!/bin/sh
case $1 in
  create) cp operator/tokens/* TOKENS ;;
  rollout) until [ -f ready ]; do sleep 1; done ;;
  port-forward) exec node --eval "
    const server = net.createServer((from) => stream.pipeline(from, net.connect(7400, '$2'), from, () => {}));
    server.listen(0, '127.0.0.1', () => console.log('Forwarding from 127.0.0.1:' + server.address().port + ' -> 7400'));" ;;
esac
`;

describe('Kubernetes manifest', () => {
  async function readManifest(context: TestContext) {
    needs(context, PYTHON, '-c', 'import kubernetes');
    const { stdout } = await execute(PYTHON, [
      join(import.meta.dirname, 'manifest.py'),
      example('kubernetes/presage.yaml'),
    ]);
    return JSON.parse(stdout);
  }

  it('matches the models of the API', async (context) => {
    const { written, understood } = await readManifest(context);
    expect(understood).toEqual(written);
  });

  it(
    'has a script that starts three pods, can be repeated, and applies a new charter',
    async (context) => {
      const {
        initContainers,
        containers: [main],
      } = (await readManifest(context)).written[0].spec.template.spec;
      const pods = ['presage-0', 'presage-1', 'presage-2'];
      const run = await containers(context, [...pods, 'admin']);
      cpSync(example('kubernetes'), folder('admin'), { recursive: true });
      writeFileSync(program.replace(/presage$/, 'kubectl'), KUBECTL.replace('TOKENS', folder('tokens')), {
        mode: 0o755,
      });
      const start = (pod: string, { command, env }: { command: string[]; env: Record<string, string>[] }) =>
        run(pod, command, Object.fromEntries(env.map(({ name, value = pod }) => [name, value])));
      const get = (pod: string, path: string) =>
        run('admin', ['curl', '--fail-with-body', `http://${pod}:8080${path}`]);
      const saying = (text: string) => ({ code: 0, stdout: expect.stringContaining(text) });

      const deployed = run('admin', ['./deploy.sh']);
      for (const pod of pods) {
        await expect.poll(() => start(pod, initContainers[0]), SLOW).toMatchObject(saying('Joined.'));
        void start(pod, main);
      }
      for (const pod of pods)
        for (const { httpGet } of [main.startupProbe, main.livenessProbe, main.readinessProbe])
          await expect.poll(() => get(pod, httpGet.path), SLOW).toMatchObject({ code: 0 });
      writeFileSync(join(folder('admin'), 'ready'), '');
      expect(await deployed).toMatchObject(saying('Unchanged'));

      appendFileSync(join(folder('admin'), 'charter.toml'), NEW_RULE);
      expect(await run('admin', ['./deploy.sh', '--trial', '1s'])).toMatchObject(
        saying(`acknowledged: ${pods.join(', ')}`),
      );
      expect(await get('presage-2', '/new')).toMatchObject({ code: 0 });
      expect(await start('presage-2', initContainers[0])).toMatchObject(saying('nothing was changed'));
    },
    3 * SLOW.timeout,
  );
});

describe('Ansible playbook', () => {
  it(
    'builds three PoPs, changes nothing on its second run, and applies a new charter',
    async (context) => {
      context.skip(!installed('ansible-playbook'));
      const run = await containers(context, ['lab']);
      cpSync(example('ansible'), folder('lab'), { recursive: true });
      await run('lab', ['sh', '-ec', 'mount -t tmpfs none /run; ip address flush eth0']);
      /** Returns the number of changes for fra1, localhost, nyc1 and sin1. */
      const play = async (file = 'playbook.yml') => {
        // Ansible refuses the sockets that Node uses as pipes.
        const script = `set -o pipefail; ansible-playbook --inventory lab/inventory.yml ${file} 2>&1 | cat`;
        const { code, stdout } = await run('lab', ['bash', '-c', script], {
          HOME: folder('lab'),
          LC_ALL: 'C.UTF-8',
        });
        expect(code, stdout).toBe(0);
        return [...stdout.matchAll(/ changed=(\d+)/g)].map(([, count]) => Number(count));
      };
      expect(await play()).not.toContain(0);
      expect(await play()).toEqual([0, 0, 0, 0]);
      appendFileSync(join(folder('lab'), 'charter.toml'), NEW_RULE);
      expect(await play()).toEqual([0, 1, 0, 0]);
      const request = ['curl', '--fail', '--header', 'Host: www.example.net', 'http://192.0.2.12/new'];
      expect(await run('lab', request)).toMatchObject({ code: 0 });
      await play('lab/remove.yml');
      expect((await run('lab', ['ip', 'netns'])).stdout).toBe('');
    },
    4 * SLOW.timeout,
  );
});

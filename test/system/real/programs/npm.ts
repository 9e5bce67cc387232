import { createHash, randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { http } from '../../../e2e/daemon.ts';
import { freePort } from '../../../ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

export const NPM_PROGRAMS = ['verdaccio', 'npm', 'tar'];

/** `app` and its dependencies, as a tree in which each package needs four others. */
export const PACKAGES = ['app', ...Array.from({ length: 20 }, (_, index) => `lib${index}`)];

/** Starts verdaccio without an uplink, and publishes `PACKAGES`. */
export async function startVerdaccio(stage: Stage) {
  const directory = stage.folder('verdaccio');
  const port = await freePort();
  const config = {
    storage: 'storage',
    auth: { htpasswd: { file: 'htpasswd' } },
    uplinks: {},
    packages: {
      '@private/*': { access: '$authenticated', publish: '$authenticated' },
      '**': { access: '$all', publish: '$authenticated' },
    },
    web: { enable: false },
    middlewares: { audit: { enabled: false } },
  };
  writeFiles(directory, { 'config.yaml': JSON.stringify(config) });
  await stage.serve(port, 'verdaccio', ['-c', join(directory, 'config.yaml'), '-l', `127.0.0.1:${port}`]);

  async function put(path: string, document: object, headers = {}) {
    const { status, text } = await http({
      url: `http://127.0.0.1:${port}/${path}`,
      method: 'PUT',
      headers: { 'content-type': 'application/json', ...headers },
      body: JSON.stringify(document),
    });
    if (status !== 201) throw new Error(`PUT /${path}: ${status} ${text}`);
    return JSON.parse(text);
  }
  const { token } = await put('-/user/org.couchdb.user:ann', { name: 'ann', password: 'ann-secret' });

  /** Returns a folder with `package/`, the source of a package. */
  function source(manifest: object): string {
    const folder = stage.folder('source');
    writeFiles(folder, {
      'package/package.json': JSON.stringify(manifest),
      'package/data': randomBytes(20_000),
    });
    return folder;
  }

  // `npm publish` would take a second for each.
  for (const [index, name] of PACKAGES.entries()) {
    const needed = PACKAGES.slice(4 * index + 1, 4 * index + 5).map((other) => [other, '^1.0.0']);
    const manifest = { name, version: '1.0.0', dependencies: Object.fromEntries(needed) };
    const cwd = source(manifest);
    const file = `${name}-1.0.0.tgz`;
    await stage.run('tar', ['-czf', file, 'package'], { cwd });
    const bytes = readFileSync(join(cwd, file));
    const dist = {
      tarball: `http://127.0.0.1:${port}/${name}/-/${file}`,
      shasum: createHash('sha1').update(bytes).digest('hex'),
      integrity: `sha512-${createHash('sha512').update(bytes).digest('base64')}`,
    };
    const document = {
      name,
      'dist-tags': { latest: '1.0.0' },
      versions: { '1.0.0': { ...manifest, dist } },
      _attachments: { [file]: { data: bytes.toString('base64'), length: bytes.length } },
    };
    await put(name, document, { authorization: `Bearer ${token}` });
  }

  /** Returns npm with an empty cache. It checks the hash of each package. */
  function client(url: string, { signedIn = false } = {}) {
    const HOME = stage.folder('npm');
    const settings = [
      `registry=${url}/`,
      'audit=false',
      'fund=false',
      'update-notifier=false',
      'fetch-retries=0',
    ];
    if (signedIn) settings.push(`${url.replace('http:', '')}/:_authToken=${token}`);
    writeFiles(HOME, { '.npmrc': settings.join('\n'), 'project/package.json': '{}' });
    const project = join(HOME, 'project');
    const npm = (cwd: string, ...args: string[]) =>
      stage.run('npm', ['--globalconfig', '/dev/null', ...args], { cwd, env: { HOME } });
    return {
      /** Installs a package, and returns the folders in `node_modules`. */
      async install(name: string): Promise<string[]> {
        await npm(project, 'install', name);
        return readdirSync(join(project, 'node_modules')).filter((entry) => !entry.startsWith('.'));
      },
      publish: (name: string, version: string) => npm(join(source({ name, version }), 'package'), 'publish'),
      latest: async (name: string) => (await npm(project, 'view', name, 'version')).trim(),
    };
  }

  return { port, client };
}

export type Verdaccio = Awaited<ReturnType<typeof startVerdaccio>>;

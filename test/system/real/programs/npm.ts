import { createHash, randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { http } from '../../../e2e/daemon.ts';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

export const NPM_PROGRAMS = ['verdaccio', 'npm', 'tar'];

/**
 * Writes `app` and its dependencies as verdaccio stores them, because it takes a quarter of a second to publish each.
 * They form a tree in which each package needs four others.
 */
async function stock(stage: Stage, storage: string, packages: readonly string[]): Promise<void> {
  const manifests = packages.map((name, index) => {
    const needed = packages.slice(4 * index + 1, 4 * index + 5).map((other) => [other, '^1.0.0']);
    return { name, version: '1.0.0', dependencies: Object.fromEntries(needed) };
  });
  for (const manifest of manifests) writeFiles(join(storage, manifest.name), sourceOf(manifest));
  const pack = 'for name in *; do tar -C $name -czf $name/$name-1.0.0.tgz --remove-files package; done';
  await stage.run('sh', ['-ec', pack], { cwd: storage });
  for (const manifest of manifests) {
    const { name } = manifest;
    const file = `${name}-1.0.0.tgz`;
    const bytes = readFileSync(join(storage, name, file));
    const dist = {
      tarball: `http://localhost/${name}/-/${file}`,
      shasum: createHash('sha1').update(bytes).digest('hex'),
      integrity: `sha512-${createHash('sha512').update(bytes).digest('base64')}`,
    };
    const published = new Date().toISOString();
    const document = {
      name,
      'dist-tags': { latest: '1.0.0' },
      versions: { '1.0.0': { ...manifest, dist } },
      time: { created: published, modified: published, '1.0.0': published },
      _attachments: { [file]: { shasum: dist.shasum, version: '1.0.0' } },
    };
    writeFiles(join(storage, name), { 'package.json': JSON.stringify(document) });
  }
}

const sourceOf = (manifest: object) => ({
  'package/package.json': JSON.stringify(manifest),
  'package/data': randomBytes(20_000),
});

/** Starts verdaccio without an uplink. It has `count` packages: `app` and its dependencies. */
export async function startVerdaccio(stage: Stage, count = 21) {
  const packages = ['app', ...Array.from({ length: count - 1 }, (_, index) => `lib${index}`)];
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
  await stock(stage, join(directory, 'storage'), packages);
  await stage.serve(port, 'verdaccio', ['-c', join(directory, 'config.yaml'), '-l', `127.0.0.1:${port}`]);

  const account = await http({
    url: `http://127.0.0.1:${port}/-/user/org.couchdb.user:ann`,
    method: 'PUT',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ name: 'ann', password: 'ann-secret' }),
  });
  if (account.status !== 201) throw new Error(`no account: ${account.status} ${account.text}`);
  const { token } = JSON.parse(account.text);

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
      publish(name: string, version: string): Promise<string> {
        const folder = stage.folder('source');
        writeFiles(folder, sourceOf({ name, version }));
        return npm(join(folder, 'package'), 'publish');
      },
      latest: async (name: string) => (await npm(project, 'view', name, 'version')).trim(),
    };
  }

  return { port, packages, client };
}

export type Verdaccio = Awaited<ReturnType<typeof startVerdaccio>>;

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { zstdCompressSync } from 'node:zlib';
import { writeFiles } from '../stage.ts';
import { contentOf, dependenciesOf, hashesOf, hashOf, packagesOf, repository } from './repository.ts';

/** A conda channel whose indexes have compressed twins. micromamba checks the hash of each package. */
export const conda = repository({
  name: 'micromamba',
  needs: ['micromamba', 'tar', 'bzip2'],
  preset: 'conda',
  async add(stage, root, version) {
    const old = version > 1 && readFileSync(join(root, 'channel/noarch/repodata.json'), 'utf8');
    const packages: Record<string, object> = old ? JSON.parse(old).packages : {};
    for (const name of packagesOf(version)) {
      const cwd = stage.folder('package');
      const file = `${name}-${version}-0.tar.bz2`;
      const depends = dependenciesOf(name);
      const index = { name, version: `${version}`, build: '0', build_number: 0, noarch: 'generic', depends };
      writeFiles(cwd, {
        'info/index.json': JSON.stringify(index),
        'info/files': `share/${name}\n`,
        [`share/${name}`]: contentOf(name, version),
      });
      await stage.run('tar', ['-cjf', file, 'info', 'share'], { cwd });
      const bytes = readFileSync(join(cwd, file));
      writeFiles(root, { [`channel/noarch/${file}`]: bytes });
      packages[file] = { ...index, size: bytes.length, sha256: hashOf(bytes) };
    }
    for (const [subdir, listed] of Object.entries({ noarch: packages, 'linux-64': {} })) {
      const text = JSON.stringify({ info: { subdir }, packages: listed });
      writeFiles(join(root, 'channel', subdir), {
        'repodata.json': text,
        'repodata.json.zst': zstdCompressSync(text),
      });
    }
  },
  async download(stage, url) {
    const HOME = stage.folder('micromamba');
    const prefix = join(HOME, 'environment');
    const flags = [
      '--no-rc',
      '--yes',
      '--platform=linux-64',
      '--override-channels',
      `--channel=${url}/channel`,
    ];
    await stage.run('micromamba', ['create', ...flags, `--prefix=${prefix}`, 'app'], {
      env: { HOME, MAMBA_ROOT_PREFIX: join(HOME, 'root') },
    });
    return hashesOf(prefix, /^share\//);
  },
});

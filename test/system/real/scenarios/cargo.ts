import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { writeFiles } from '../stage.ts';
import { contentOf, dependenciesOf, hashesOf, hashOf, packagesOf, repository } from './repository.ts';

const manifestOf = (name: string, version: number, needs: readonly string[]) =>
  `[package]\nname = "${name}"\nversion = "1.${version}.0"\nedition = "2021"\n[dependencies]\n${needs.map((other) => `${other} = "1"\n`).join('')}`;

/** A registry of crates with a sparse index. cargo checks the hash of each crate. */
export const cargo = repository({
  name: 'cargo',
  needs: ['cargo', 'tar'],
  preset: 'cargo',
  async add(stage, root, version) {
    for (const name of packagesOf(version)) {
      const [cwd, vers] = [stage.folder('crate'), `1.${version}.0`];
      const folder = `${name}-${vers}`;
      writeFiles(join(cwd, folder), {
        'Cargo.toml': manifestOf(name, version, dependenciesOf(name)),
        'src/lib.rs': '',
        data: contentOf(name, version),
      });
      await stage.run('tar', ['-czf', 'crate', folder], { cwd });
      const crate = readFileSync(join(cwd, 'crate'));
      writeFiles(root, { [`crates/${folder}.crate`]: crate });
      const usual = { req: '^1', features: [], optional: false, default_features: true, kind: 'normal' };
      const deps = dependenciesOf(name).map((other) => ({ name: other, ...usual }));
      const line = JSON.stringify({ name, vers, deps, cksum: hashOf(crate), features: {} });
      const prefix = name.length === 3 ? `3/${name[0]}` : `${name.slice(0, 2)}/${name.slice(2, 4)}`;
      mkdirSync(join(root, 'index', prefix), { recursive: true });
      appendFileSync(join(root, 'index', prefix, name), `${line}\n`);
    }
  },
  directives(stage, url) {
    const root = stage.folder('config');
    writeFiles(root, {
      'index/config.json': JSON.stringify({ dl: `${url}/crates/{crate}-{version}.crate` }),
    });
    return `location = /index/config.json { root ${root}; }`;
  },
  async download(stage, url) {
    const cwd = stage.folder('cargo');
    writeFiles(cwd, {
      'Cargo.toml': manifestOf('project', 1, ['app']),
      'src/lib.rs': '',
      'home/config.toml': `source.crates-io.replace-with = "test"\nsource.test.registry = "sparse+${url}/index/"\nnet.retry = 0`,
    });
    // If cargo comes from rustup, it must find the installed toolchain, and download none.
    const rustup = {
      RUSTUP_HOME: process.env.RUSTUP_HOME ?? join(homedir(), '.rustup'),
      RUSTUP_AUTO_INSTALL: '0',
    };
    await stage.run('cargo', ['fetch'], { cwd, env: { CARGO_HOME: join(cwd, 'home'), ...rustup } });
    // The name of the registry's folder depends on its URL.
    return hashesOf(join(cwd, 'home/registry/src'), /\/data$/).map((line) => line.replace(/^[^/]+\//, ''));
  },
});

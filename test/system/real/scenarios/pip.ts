import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeFiles } from '../stage.ts';
import {
  contentOf,
  dependenciesOf,
  filesOf,
  hashesOf,
  hashOf,
  packagesOf,
  repository,
} from './repository.ts';

/** Debian's, because a version manager on the search path needs the user's home. */
const PIP = '/usr/bin/pip3';

/** A Python package index (PEP 503). pip checks the hash of each wheel. */
export const pip = repository({
  name: 'pip',
  needs: [PIP, 'zip'],
  preset: 'pypi',
  async add(stage, root, version) {
    const wheels = join(root, 'packages');
    mkdirSync(wheels, { recursive: true });
    for (const name of packagesOf(version)) {
      const cwd = stage.folder('wheel');
      const info = `${name}-${version}.0.dist-info`;
      const needs = dependenciesOf(name).map((other) => `Requires-Dist: ${other}\n`);
      writeFiles(cwd, {
        [`${name}/data`]: contentOf(name, version),
        [`${info}/METADATA`]: `Metadata-Version: 2.1\nName: ${name}\nVersion: ${version}.0\n${needs.join('')}`,
        [`${info}/WHEEL`]: 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n',
        [`${info}/RECORD`]: '',
      });
      await stage.run('zip', ['-qr', join(wheels, `${name}-${version}.0-py3-none-any.whl`), '.'], { cwd });
      const links = filesOf(wheels, new RegExp(`^${name}-`)).map(
        (file) =>
          `<a href="../../packages/${file}#sha256=${hashOf(readFileSync(join(wheels, file)))}">${file}</a>\n`,
      );
      writeFiles(root, { [`simple/${name}/index.html`]: `<!DOCTYPE html>\n${links.join('')}` });
    }
  },
  async download(stage, url) {
    const target = stage.folder('pip');
    const flags = ['--disable-pip-version-check', '--no-cache-dir', '--no-compile', '--retries=0'];
    await stage.run(PIP, ['install', ...flags, `--index-url=${url}/simple/`, `--target=${target}`, 'app'], {
      env: { PIP_CONFIG_FILE: '/dev/null' },
    });
    return hashesOf(target, /\/(data|METADATA)$/);
  },
});

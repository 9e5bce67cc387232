import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf, repository } from './repository.ts';

/** Large files, which aria2 gets in ranges on four connections. One has a version in its name, and one is replaced. */
export const aria2 = repository({
  name: 'aria2',
  needs: ['aria2c'],
  // aria2 sends no If-Range. With a lifetime, the replaced file could reach it as ranges of two versions.
  rules: 'rules = [{ path = ["/releases/*"], lifetime = "30d" }]',
  add: (_stage, root, version) =>
    writeFiles(root, {
      [`releases/${version}/image.iso`]: contentOf('image', version, 12_000_000),
      'latest/kernel.img': contentOf('kernel', version, 6_000_000),
      'latest/version': String(version),
    }),
  async download(stage, url) {
    const cwd = stage.folder('aria2');
    const flags = ['--no-conf', '--max-tries=1', '--max-connection-per-server=4', '--min-split-size=1M'];
    const get = (...paths: string[]) =>
      stage.run('aria2c', [...flags, '--force-sequential', ...paths.map((path) => url + path)], { cwd });
    await get('/latest/version', '/latest/kernel.img');
    await get(`/releases/${readFileSync(join(cwd, 'version'), 'utf8')}/image.iso`);
    return hashesOf(cwd);
  },
});

import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf, repository } from './repository.ts';

const SIZES = { 'image.iso': 12_000_000, 'kernel.img': 3_000_000, 'notes.pdf': 100_000 };

/** A server whose files keep their names in each version. aria2 gets a large one in ranges, on four connections. */
export const aria2 = repository({
  name: 'aria2',
  needs: ['aria2c'],
  long: true,
  rules: 'rules = [{ lifetime = "1m" }]',
  add(_stage, root, version) {
    for (const [name, bytes] of Object.entries(SIZES))
      writeFiles(root, { [`latest/${name}`]: contentOf(name, version, bytes) });
  },
  async download(stage, url) {
    const cwd = stage.folder('aria2');
    const flags = ['--no-conf', '--max-tries=1', '--max-connection-per-server=4', '--min-split-size=1M'];
    const urls = Object.keys(SIZES).map((name) => `${url}/latest/${name}`);
    await stage.run('aria2c', [...flags, '--force-sequential', ...urls], { cwd });
    return hashesOf(cwd);
  },
});

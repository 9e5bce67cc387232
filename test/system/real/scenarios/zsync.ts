import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf, repository } from './repository.ts';

/** Returns an image whose versions differ in 60 scattered places. */
function imageOf(version: number): Buffer {
  const image = contentOf('image', 0, 18_000_000);
  for (let at = 5_000; at < image.length; at += 300_000) contentOf(`${at}`, version, 3_000).copy(image, at);
  return image;
}

/** A daily image that is replaced under its name. zsync asks for many ranges in each request, and checks them. */
export const zsync = repository({
  name: 'zsync',
  needs: ['zsync', 'zsyncmake', 'curl'],
  rules: 'preset = "static"',
  async add(stage, root, version) {
    writeFiles(root, { 'daily.iso': imageOf(version), ...(version === 1 && { seed: imageOf(0) }) });
    await stage.run('zsyncmake', ['-u', 'daily.iso', 'daily.iso'], { cwd: root });
  },
  async download(stage, url, first) {
    const cwd = stage.folder('zsync');
    await stage.run('timeout', ['30', 'zsync', '-q', '-i', `${first}/seed`, `${url}/daily.iso.zsync`], {
      cwd,
    });
    // Others download the whole image, so that it is stored.
    await stage.run('curl', ['-sfo', 'whole.iso', `${url}/daily.iso`], { cwd });
    return hashesOf(cwd);
  },
});

import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { writeFiles } from '../stage.ts';
import { hashesOf } from './repository.ts';

const env = { RCLONE_CONFIG: '/dev/null' };

const ODD = ['back\\slash.txt', 'a[b] c+d.txt', '100%.txt', 'é#?.txt'];
const PLAIN = ['put', 'deleted', 'moved', 'source', 'copied', 'draft', 'saved'].map((name) => `${name}.txt`);
const NAMES = [...ODD, ...PLAIN];

const pathOf = (name: string) => `/files/${encodeURIComponent(name)}`;

/** A shared folder that rclone serves. Users change it through one PoP with rclone, and read it at all PoPs. */
export const webdav = program({
  name: 'rclone over WebDAV',
  needs: ['rclone'],
  // Without a lifetime, every read is revalidated, and no write has anything to invalidate.
  rules: 'rules = [{ lifetime = "1m" }]',
  async start({ stage }) {
    const [root, port] = [stage.folder('share'), await freePort()];
    const files = join(root, 'files');
    for (const name of NAMES) writeFiles(files, { [name]: `first ${name}` });
    const flags = ['--addr', `127.0.0.1:${port}`, '--dir-cache-time=0'];
    await stage.serve(port, 'rclone', ['serve', 'webdav', ...flags, root], { env });
    return { port, publish: () => writeFiles(files, { 'put.txt': 'changed on the server' }) };
  },
  async scenario(run, origin) {
    const [ann, bob, eve] = run.users;
    const flags = [
      `--webdav-url=${run.url}`,
      '--webdav-pacer-min-sleep=0',
      '--retries=1',
      '--low-level-retries=1',
    ];
    const rclone = (...args: string[]) => run.stage.run('rclone', [...flags, ...args], { env });
    const remote = (name = '') => `:webdav:files/${name}`;

    async function sync(): Promise<string[]> {
      const folder = run.stage.folder('copy');
      await rclone('copy', remote(), folder);
      return hashesOf(folder);
    }

    /** Follows a link to each file. rclone would not request a file that the listing lacks. */
    const open = (user: User) =>
      Promise.all(NAMES.map((name) => user.get(pathOf(name)).then(({ status, text }) => [status, text])));

    /** The writer's PoP has stored the old files, and so have its peers. */
    async function write(name: string, writer: User, work: () => Promise<unknown>): Promise<void> {
      await run.step(name, writer, work);
      await run.step(`open after ${name}`, writer, open);
      for (const user of run.users) if (user !== writer) await run.soon(`open after ${name}`, user, open);
    }

    await run.twice('sync', ann, sync);
    for (const user of run.users) await run.step('open', user, open);

    const upload = run.stage.folder('upload');
    for (const name of ['put.txt', ...ODD]) writeFiles(upload, { [name]: `second ${name}` });
    // Concurrent uploads lock each other out of the folder.
    await write('PUT', bob, () => rclone('copy', '--transfers=1', upload, remote()));
    await write('DELETE', eve, () => rclone('deletefile', remote('deleted.txt')));
    await write('COPY', ann, () =>
      rclone('copyto', '--ignore-times', remote('source.txt'), remote('copied.txt')),
    );
    await write('MOVE', bob, () => rclone('moveto', remote('moved.txt'), remote('deleted.txt')));
    // An editor saves in this way. rclone would delete the destination first.
    const headers = { destination: run.url + pathOf('saved.txt'), overwrite: 'T' };
    await write(
      'MOVE onto a file',
      eve,
      async () => (await eve.send('MOVE', pathOf('draft.txt'), headers)).status,
    );

    await run.step('open again', ann, open);
    await run.publish(origin.publish);
    await run.step('open again', ann, open);
    await run.deploy();
    await run.step('sync', bob, sync);
  },
});

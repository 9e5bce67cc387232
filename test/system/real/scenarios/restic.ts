import { cpSync } from 'node:fs';
import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf } from './repository.ts';

const env = { RESTIC_PASSWORD: 'secret', RCLONE_CONFIG: '/dev/null' };

/** Backups over restic's REST protocol: locks that come and go, uploads with POST, and ranges of packs. */
export const restic = program({
  name: 'restic',
  needs: ['restic', 'rclone'],
  rules: 'rules = [{ path = ["/data/*", "!*/"], lifetime = "30d" }]',
  async build(stage) {
    const empty = stage.folder('empty');
    await stage.run('restic', ['init', '--repo', empty], { env });
    return empty;
  },
  async start({ stage, built }) {
    const [root, port] = [stage.folder('backups'), await freePort()];
    cpSync(built, root, { recursive: true });
    await stage.serve(port, 'rclone', ['serve', 'restic', '--addr', `127.0.0.1:${port}`, root], { env });
    return { port };
  },
  async scenario(run) {
    const [ann, bob, eve] = run.users;
    const cwd = run.stage.folder('files');
    const client = async (...args: string[]) =>
      void (await run.stage.run('restic', ['--no-cache', '--repo', `rest:${run.url}/`, ...args], {
        cwd,
        env,
      }));
    const backUp = (version: number) => () => {
      writeFiles(cwd, {
        same: contentOf('same', 1, 9_000_000),
        other: contentOf('other', version, 2_000_000),
      });
      return client('backup', '.');
    };
    const restore = async () => {
      const target = run.stage.folder('restored');
      await client('restore', 'latest', '--target', target);
      return hashesOf(target);
    };
    await run.step('back up', ann, backUp(1));
    await run.twice('restore', ann, restore);
    await run.step('back up', bob, backUp(2));
    await run.step('prune', eve, () => client('forget', '--keep-last=1', '--prune'));
    await run.step('restore', ann, restore);
  },
});

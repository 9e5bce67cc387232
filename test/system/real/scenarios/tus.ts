import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { nodeScript, npmPackage } from '../programs/node.ts';

const SERVER = `const [port, directory] = process.argv.slice(1);
  const datastore = new (require('@tus/file-store').FileStore)({ directory });
  new (require('@tus/server').Server)({ path: '/files', datastore, namingFunction: () => 'film' }).listen(port, '127.0.0.1');`;

/** Uploads 3 MB in chunks, from where the server has stopped, and leaves after a number of bytes. */
const CLIENT = `const [endpoint, until] = process.argv.slice(1);
  const upload = new (require('tus-js-client').Upload)(Buffer.alloc(3e6, 'film'), {
    endpoint, uploadUrl: endpoint + '/film', chunkSize: 5e5, retryDelays: null,
    onChunkComplete(_, offset) { console.log(offset); if (offset >= until) process.exit(); },
  });
  upload.start();`;

export const tus = program({
  name: 'tus',
  needs: ['@tus/server', '@tus/file-store', 'tus-js-client'].map(npmPackage),
  async start({ stage }) {
    const port = await freePort();
    await stage.serve(port, ...nodeScript(SERVER, String(port), stage.folder('uploads')));
    return { port };
  },
  async scenario(run) {
    const [ann, bob, eve] = run.users;
    const upload = (until: number) => () =>
      run.stage.run(...nodeScript(CLIENT, `${run.url}/files`, String(until)));
    async function download(user: User) {
      const { status, body } = await user.get('/files/film');
      return [status, body.equals(Buffer.alloc(3e6, 'film'))];
    }

    await run.step('start', ann, upload(1e6));
    await run.step('resume at another PoP', bob, upload(2e6));
    await run.step('finish at the first', ann, upload(3e6));
    await run.twice('download', eve, download);
    await run.step(
      'delete',
      bob,
      async () => (await bob.send('DELETE', '/files/film', { 'tus-resumable': '1.0.0' })).status,
    );
    await run.soon('download', eve, download);
  },
});

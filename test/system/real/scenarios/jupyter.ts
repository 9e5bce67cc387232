import { once } from 'node:events';
import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import type { User } from '../harness/run.ts';
import { PYTHON, pythonPackage } from '../programs/gunicorn.ts';
import { writeFiles } from '../stage.ts';

const FILES = ['/files/plots/a.svg', '/files/plots/b.svg', '/files/notes.txt'];
const PATHS = [...FILES, '/api/contents/notes.txt', '/static/style/index.css', '/static/logo/logo.png'];
const TOKEN = { authorization: 'token secret' };

/** Runs code in a kernel over a WebSocket, and returns what it prints. */
async function execute(url: string, code: string): Promise<string> {
  const socket = new WebSocket(url);
  await once(socket, 'open');
  const header = { msg_id: '1', msg_type: 'execute_request', session: '1', username: '', version: '5.3' };
  socket.send(
    JSON.stringify({
      header,
      parent_header: {},
      metadata: {},
      channel: 'shell',
      content: { code, silent: false },
    }),
  );
  return new Promise<string>((resolve, reject) => {
    socket.onclose = () => reject(new Error('the kernel has gone'));
    socket.onmessage = ({ data }) => {
      const { text } = JSON.parse(data).content;
      if (text) resolve(text);
    };
  }).finally(() => socket.close());
}

/** A server whose files need a login, but are not marked as private. */
export const jupyter = program({
  name: 'Jupyter',
  needs: [pythonPackage('jupyter_server'), pythonPackage('ipykernel')],
  async start({ stage }) {
    const [cwd, port] = [stage.folder('notebooks'), await freePort()];
    for (const file of FILES) writeFiles(cwd, { [file.slice('/files/'.length)]: 'Edition 1' });
    const flags = ['--ip=127.0.0.1', `--port=${port}`, '--allow-root', '--ServerApp.token=secret'];
    // An idle Jupyter sometimes stays after SIGTERM. Its kernel ends with it.
    await stage.serve(port, PYTHON, ['-m', 'jupyter_server', ...flags], { cwd, signal: 'SIGKILL' });
    return { port };
  },
  async scenario(run) {
    const [ann, bob] = run.users;
    const [colleague, guest] = [run.user(0), run.user(0)];
    const look = (user: User) =>
      Promise.all(
        PATHS.map((path) =>
          user.get(path).then(({ status, text }) => `${status} ${/Edition \d/.exec(text)}`),
        ),
      );
    for (const user of [ann, colleague]) {
      await run.step('sign in', user, async () => (await user.get('/api/status?token=secret')).status);
      await run.twice('look', user, look);
    }
    for (const user of [guest, bob]) await run.step('look', user, look);
    await run.step('save and run', ann, async () => {
      const file = JSON.stringify({ type: 'file', format: 'text', content: 'Edition 2' });
      await ann.send('PUT', '/api/contents/notes.txt', TOKEN, file);
      const { id } = JSON.parse((await ann.send('POST', '/api/kernels', TOKEN, '{}')).text);
      return execute(
        `ws://${run.host}/api/kernels/${id}/channels?token=secret`,
        'print(open("plots/a.svg", "w").write("Edition 2"))',
      );
    });
    for (const user of [ann, colleague, guest]) await run.step('look', user, look);
  },
});

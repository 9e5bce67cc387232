import { createServer } from 'node:http';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { program } from '../harness/program.ts';

/** Returns a CHALLENGE_MESSAGE for Unicode and NTLM, without a target (MS-NLMP 2.2.1.2). */
function challenge(): string {
  const message = Buffer.alloc(48);
  message.write('NTLMSSP\0');
  message.writeUInt32LE(2, 8);
  message.writeUInt32LE(0x201, 20);
  message.write('12345678', 24);
  return message.toString('base64');
}

/** Returns the user of an AUTHENTICATE_MESSAGE (MS-NLMP 2.2.1.3). */
function userOf(message: Buffer): string {
  const start = message.readUInt32LE(40);
  return message.toString('utf16le', start, start + message.readUInt16LE(36));
}

/** An intranet that authenticates connections, as IIS does. It accepts every password. */
export const ntlm = program({
  name: 'NTLM',
  needs: ['curl'],
  async start({ stage }) {
    const challenged = new WeakSet<Socket>();
    const users = new WeakMap<Socket, string>();
    const notes = new Map<string, string>();
    const server = createServer({ keepAliveTimeout: 0 }, async (request, response) => {
      const { socket, method, url, headers } = request;
      const body = await text(request);
      const message = Buffer.from(headers.authorization?.slice('NTLM '.length) ?? '', 'base64');
      if (message[8] === 1) {
        challenged.add(socket);
        return response.writeHead(401, { 'www-authenticate': `NTLM ${challenge()}` }).end();
      }
      if (message[8] === 3 && challenged.delete(socket)) users.set(socket, userOf(message));
      const user = users.get(socket);
      if (user === undefined) return response.writeHead(401, { 'www-authenticate': 'NTLM' }).end('Sign in');
      if (method === 'POST') notes.set(user, body);
      return response.end(`${url} of ${user}: ${notes.get(user) ?? 'empty'}\n`);
    });
    return { port: await stage.listen(server) };
  },
  async scenario(run) {
    const [ann, bob, eve] = run.users;
    // curl signs in once, and sends its second request without credentials.
    const curl = (name: string, ...options: string[]) =>
      run.stage.run('curl', [
        '-sS',
        '--ntlm',
        '-u',
        `${name}:secret`,
        ...options,
        `${run.url}/{inbox,drafts}`,
      ]);
    const guests = () =>
      Promise.all([0, 0, 1, 2].map(async (pop) => (await run.user(pop).get('/inbox')).text));

    await run.twice('Ann reads', ann, () => curl('ann'));
    await run.step('guests read', eve, guests);
    await run.step('Bob writes', bob, () => curl('bob', '--data', 'a note'));
    await run.step('guests read', eve, guests);
    await run.step('Bob reads at the PoP of Ann', run.user(0), () => curl('bob'));
    await run.deploy();
    await run.step('Ann reads', ann, () => curl('ann'));
  },
});

import { freePort } from '../../../support/ports.ts';
import { program } from '../harness/program.ts';
import { nodeScript, npmPackage } from '../programs/node.ts';

const SERVER = `const io = new (require('socket.io').Server)(require('http').createServer().listen(process.argv[1], '127.0.0.1'));
  io.on('connection', (socket) => socket.on('say', (text) => io.emit('said', text)));`;

/** Connects three clients from the given addresses, lets each say a word, and prints what they have heard. */
const CLIENTS = `const [url, transports, ...addresses] = process.argv.slice(1);
  const once = (socket, event) => new Promise((done) => socket.once(event, done));
  const sockets = addresses.map((localAddress) => require('socket.io-client')(url, {
    transports: transports.split(), forceNew: true, reconnection: false, agent: new http.Agent({ localAddress }),
  }));
  (async () => {
    await Promise.all(sockets.map((socket) => once(socket, 'connect')));
    for (const [index, speaker] of sockets.entries()) {
      speaker.emit('say', 'word' + index);
      console.log(...(await Promise.all(sockets.map((socket) => once(socket, 'said')))));
    }
    for (const socket of sockets) socket.close();
  })();`;

export const socketIo = program({
  name: 'socket.io',
  needs: [npmPackage('socket.io'), npmPackage('socket.io-client')],
  async start({ stage }) {
    const port = await freePort();
    await stage.serve(port, ...nodeScript(SERVER, String(port)));
    return { port };
  },
  async scenario(run) {
    const addresses = run.users.map(({ address }) => address);
    const chat = (transport: string) => () =>
      run.stage.run(...nodeScript(CLIENTS, run.url, transport, ...addresses));

    await run.twice('chat by polling', run.users[0], chat('polling'));
    await run.deploy();
    await run.step('chat by WebSocket', run.users[0], chat('websocket'));
  },
});

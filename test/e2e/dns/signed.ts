import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type Message, parse } from '../../unit/dns/validator.ts';
import { query } from '../../unit/dns/world.ts';
import type { Daemon } from '../daemon.ts';

export async function askSigned(pop: Daemon, name: string, type: string): Promise<Message> {
  const { hostname, port } = new URL(`dns://${pop.ready.dns}`);
  const socket = createSocket('udp4');
  socket.send(query(name, type, { edns: { dnssecOk: true } }), Number(port), hostname);
  const [bytes] = (await once(socket, 'message')) as [Buffer];
  socket.close();
  return parse(bytes);
}

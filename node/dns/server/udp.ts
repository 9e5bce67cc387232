import { createSocket } from 'node:dgram';
import { isIPv6 } from 'node:net';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { KeptSocket } from '../../config/listeners.ts';
import { senderAddress } from '../../platform/address.ts';
import { descriptorOf } from '../../platform/socket-calls.ts';
import type { Respond } from './responder.ts';

/** Room for bursts while the event loop is busy, bytes; the system may grant less. */
const RECEIVE_BUFFER_BYTES = 4 << 20;
const SEND_BUFFER_BYTES = 1 << 20;

export interface Listening {
  readonly port: number;
  close(): Promise<void>;
}

export interface UdpBinding {
  readonly host: string;
  readonly port: number;
  readonly reusePort: boolean;
  readonly kept?: KeptPair | undefined;
}

/** The sockets to use instead of binding new ones. */
export type KeptPair = Readonly<Record<'udp' | 'tcp', KeptSocket | undefined>>;

/** Serves queries over UDP. Throws `CONFIG_INVALID` if it cannot listen. */
export async function listenUdp(
  options: UdpBinding,
  respond: Respond,
  deps: Pick<World, 'log' | 'metrics'>,
): Promise<Listening> {
  const fd = options.kept?.udp && (await descriptorOf(options.kept.udp));
  const family = isIPv6(options.host) ? 6 : 4;
  const socket = createSocket({
    type: family === 6 ? 'udp6' : 'udp4',
    reusePort: options.reusePort,
    // Responses always go to IP addresses. Skipping the default lookup saves one tick per response.
    lookup: (host, _options, found) => found(null, host, family),
  });
  socket.on('message', (bytes, sender) => {
    if (sender.port === 0) return;
    const response = respond(bytes, senderAddress(sender.address), 'udp');
    if (response) socket.send(response, 0, response.length, sender.port, sender.address);
  });
  return new Promise((resolve, reject) => {
    const refused = (error: Error) => {
      socket.close();
      reject(new PresageError('CONFIG_INVALID', `dns.listen: ${error.message}`, {}, error));
    };
    socket.once('error', refused);
    const place = fd === undefined ? { address: options.host, port: options.port } : { fd };
    socket.bind({ ...place, exclusive: true }, () => {
      socket.off('error', refused);
      socket.on('error', (error) => {
        // For example, the destination is unreachable. The client will retry.
        deps.metrics.count('dns_send_failures_total');
        deps.log.debug('dns: sending failed', { error: coded(error).message });
      });
      try {
        socket.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
        socket.setSendBufferSize(SEND_BUFFER_BYTES);
      } catch (error) {
        deps.log.debug('dns: socket buffers could not be resized', { error: coded(error).message });
      }
      resolve({
        port: socket.address().port,
        close: () => new Promise((closed) => socket.close(() => closed())),
      });
    });
  });
}

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { duplexPair } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { connect, createServer, type TLSSocket } from 'node:tls';

const TIMEOUT_MS = 30_000;

/**
 * Tests whether a TLS socket is done with the bytes of a write when the call returns. Node behaves so, but does not
 * promise it. Two sockets talk in memory, and each buffer is overwritten right after its write. False if anything fails.
 */
export async function encryptsDuringWrite(sizes: readonly number[]): Promise<boolean> {
  const ends = duplexPair();
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  // A shared key needs no certificate.
  const psk = randomBytes(32);
  const ciphers = 'TLS_AES_128_GCM_SHA256';
  try {
    const server = createServer({ ciphers, pskCallback: () => psk });
    server.emit('connection', ends[0]);
    const client = connect({
      socket: ends[1],
      ciphers,
      pskCallback: () => ({ psk, identity: 'self' }),
      checkServerIdentity: () => undefined,
    });
    const sending = once(server, 'secureConnection', { signal }).then(([socket]) =>
      sendAndOverwrite(socket, sizes),
    );
    const [sent, received] = await Promise.all([sending, buffer(client)]);
    return received.equals(sent);
  } catch {
    return false;
  } finally {
    for (const end of ends) end.destroy();
  }
}

async function sendAndOverwrite(socket: TLSSocket, sizes: readonly number[]): Promise<Buffer> {
  socket.on('error', () => undefined);
  const pieces = sizes.map((size) => randomBytes(size));
  const sent = Buffer.concat(pieces);
  for (const piece of pieces)
    await new Promise((resolve) => {
      socket.write(piece, resolve);
      piece.fill(0);
    });
  socket.end();
  return sent;
}

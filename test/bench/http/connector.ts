import { connect, createSecureContext } from 'node:tls';

/**
 * `node http/connector.ts URL SECONDS full|resumed` opens TLS connections with one request each, and prints their
 * number. Unlike wrk and h2load, it checks whether the server resumes a session.
 */
const [target = '', seconds, kind] = process.argv.slice(2);
const CONCURRENCY = 32;
const { hostname, host, port, pathname } = new URL(target);
const bodyBytes = Number(pathname.slice(1));
// Node would otherwise choose a post-quantum key exchange, which Debian's nginx lacks.
const secureContext = createSecureContext({ ecdhCurve: 'X25519', minVersion: 'TLSv1.3' });

/** Returns the ticket for the next connection. */
function exchange(session: Buffer | undefined): Promise<Buffer | undefined> {
  return new Promise((resolve, reject) => {
    const socket = connect({
      host: hostname,
      port: Number(port),
      servername: 'one.example',
      rejectUnauthorized: false,
      secureContext,
      session,
    });
    let ticket: Buffer | undefined;
    let received = '';
    if (kind === 'resumed')
      socket.once('session', (next) => {
        ticket = next;
      });
    socket.setNoDelay().on('error', reject).write(`GET ${pathname} HTTP/1.1\r\nHost: ${host}\r\n\r\n`);
    socket.on('data', (bytes) => {
      received += bytes;
      if (!received.startsWith('HTTP/1.1 200')) reject(new Error(received));
      if (received.length < received.indexOf('\r\n\r\n') + 4 + bodyBytes) return;
      if (kind === 'resumed' && !(session ? socket.isSessionReused() : ticket))
        reject(new Error('the server does not resume sessions'));
      socket.destroy();
      resolve(ticket ?? session);
    });
  });
}

const endAt = performance.now() + 1_000 * Number(seconds);
let connections = 0;
await Promise.all(
  Array.from({ length: CONCURRENCY }, async () => {
    for (let ticket: Buffer | undefined; performance.now() < endAt; connections++)
      ticket = await exchange(ticket);
  }),
);
process.stdout.write(`${connections}\n`);

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { type Case, FOLDERS, KB, LARGEST_KB } from './traffic.ts';

/** Serves `FOLDERS`, cheaply enough to share a core with the clients. Bodies do not compress, like images. */
export class Origin {
  /** Number of responses by status. */
  readonly counts = { 200: 0, 304: 0 };
  readonly #noise = randomBytes(4096 * KB);
  readonly #server = createServer({ noDelay: true }, (socket) => this.#serve(socket));

  /** Returns the URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen({ port: 0, host: '127.0.0.1', backlog: 1024 }), 'listening');
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  close(): void {
    this.#server.close();
  }

  #serve(socket: Socket): void {
    let head = '';
    socket.on('error', () => socket.destroy());
    socket.on('data', (bytes) => {
      head += bytes.toString('latin1');
      if (!head.endsWith('\r\n\r\n')) return;
      this.#respond(socket, head);
      head = '';
    });
  }

  #respond(socket: Socket, head: string): void {
    const [, name, id] = head.slice(0, head.indexOf(' HTTP/')).split('/');
    const { sizeOf, caching } = FOLDERS[name as Case['folder']];
    const fields = `Date: ${new Date().toUTCString()}\r\n${caching}ETag: "${name}-${id}"\r\n`;
    const isConditional = /\nif-none-match:/i.test(head);
    this.counts[isConditional ? 304 : 200] += 1;
    if (isConditional) {
      socket.write(`HTTP/1.1 304 Not Modified\r\n${fields}\r\n`);
      return;
    }
    const size = sizeOf(Number(id));
    const start = Number(id) % (this.#noise.length - LARGEST_KB * KB);
    socket.cork();
    socket.write(
      `HTTP/1.1 200 OK\r\n${fields}Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nContent-Type: image/webp\r\n` +
        `X-Content-Type-Options: nosniff\r\nContent-Length: ${size}\r\n\r\n`,
    );
    socket.write(this.#noise.subarray(start, start + size));
    socket.uncork();
  }
}

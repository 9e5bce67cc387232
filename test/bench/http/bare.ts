import { createServer } from 'node:http';
import { createSecureServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { ONE } from '../../integration/http/certificates.ts';

/** Node's own HTTP server with one body in memory, as a baseline for the benchmark. */
const size = Number(process.argv[2]);
if (!Number.isInteger(size)) throw new Error('usage: http/bare.ts BYTES [h2]');
const body = Buffer.alloc(size, 'presage ');
const head = [
  ...['content-type', 'application/octet-stream', 'cache-control', 'max-age=86400', 'etag', '"bench"'],
  ...['age', '0', 'via', '1.1 bare', 'cache-status', '"bare"; hit', 'content-length', String(size)],
];
const http1 = createServer({ optimizeEmptyRequests: true }, (request, response) => {
  if (request.headers['if-none-match'] === '"bench"') response.writeHead(304, head.slice(2, -2)).end();
  else response.writeHead(200, head).end(body);
});
const http2 = createSecureServer({ cert: ONE.certificate, key: ONE.key });
http2.on('stream', (stream: ServerHttp2Stream) => {
  stream.on('error', () => undefined).respond([':status', '200', ...head]);
  stream.end(body);
});
const server = process.argv[3] === 'h2' ? http2 : http1;
server.listen(0, '127.0.0.1', () => {
  process.stdout.write(`${(server.address() as AddressInfo).port}\n`);
});
process.on('SIGTERM', () => process.exit(0));

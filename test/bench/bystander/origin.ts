import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { sendFile } from '../large/origin.ts';

const WORDS = Array.from({ length: 3_000 }, (_, at) => (at * 2654435761).toString(36).slice(0, 3 + (at % 6)));
/** Few words are frequent, as in a language. */
const words = (count: number): string =>
  Array.from({ length: count }, () => WORDS[Math.floor(WORDS.length ** Math.random())]).join(' ');
/** About 100 KB. */
const PAGE = Array.from(
  { length: 500 },
  () => `<div class="${words(2)}"><a href="/${words(1)}">${words(3)}</a><p>${words(22)}</p></div>\n`,
).join('');

/** Serves the files of `pathOf`, and pages of plain text below /page/. */
export async function startOrigin(): Promise<{ url: string; server: Server }> {
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    const { url = '' } = request;
    if (!url.startsWith('/page/')) return sendFile(request, response);
    const fields = {
      'cache-control': 'public, max-age=86400',
      etag: `"${url}"`,
      'content-type': 'text/html',
    };
    return response.writeHead(200, fields).end(`<!doctype html><title>${url}</title>${PAGE}`);
  });
  await once(server.listen({ port: 0, host: '127.0.0.1', backlog: 1024 }), 'listening');
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, server };
}

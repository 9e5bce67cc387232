import type { IncomingHttpHeaders } from 'node:http';
import { http } from '../../e2e/daemon.ts';
import { startOrigin } from '../../integration/http/origin.ts';

export type Page = [status: number, body?: string, headers?: Record<string, string>];

interface Request {
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
  readonly cookie: string | undefined;
  /** Whether the client is on the origin's allow list, as the caches are. */
  readonly isInside: boolean;
  readonly isChanged: boolean;
  /** Requests for this path so far, including this one. */
  readonly count: number;
}

export interface Case {
  /** Keys of the site. */
  readonly site?: string;
  /** Without a page, the connection breaks. */
  origin(request: Request): Page | undefined;
  /** `get` takes headers, the client's address as `from`, and the number of its `pop`. */
  visit(site: {
    get(path: string, client?: Record<string, string>): Promise<string>;
    change(): void;
  }): Promise<string>;
  readonly right: string;
}

/** Starts the origin of a case. `play` sends its clients to these servers, and returns what they got. */
export async function prepare({ origin, visit }: Case, host: string) {
  let isChanged = false;
  const server = await startOrigin(({ url: path = '', headers, socket }, response) => {
    const isInside = (headers['x-forwarded-for'] ?? socket.remoteAddress) === '127.0.0.1';
    const count = server.seen.filter(({ url }) => url === path).length;
    const page = origin({ path, headers, cookie: headers.cookie, isInside, isChanged, count });
    if (!page) return void socket.destroy();
    const [status, body = '', fields = {}] = page;
    const condition = headers['if-none-match'] ?? headers['if-modified-since'];
    if (condition && condition === (fields.etag ?? fields['last-modified']))
      response.writeHead(304, fields).end();
    else response.writeHead(status, { ...fields, 'content-length': body.length }).end(body);
  });
  const play = (servers: readonly string[]) =>
    visit({
      get: (path, { from, pop = '0', ...headers } = {}) =>
        http({
          url: servers[Number(pop) % servers.length] + path,
          headers: { host, ...headers },
          localAddress: from,
        }).then(
          ({ status, text }) => (status === 200 ? `200 ${text}` : `${status}`),
          () => '502',
        ),
      change() {
        isChanged = true;
      },
    });
  return { url: server.url, close: server.close, play };
}

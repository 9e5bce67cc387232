import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { extname } from 'node:path';
import { playlistAt } from '../race/loads/events.ts';
import type { Network } from '../race/network/network.ts';
import { addressOf, siteOf } from '../race/network/ports.ts';
import { type Fetch, KEEP_ALIVE_MS, sendFile } from '../race/origin.ts';
import { ORIGIN, THINK_MS } from '../race/worlds.ts';
import { SEGMENTS } from './program.ts';
import { ARTICLES, articleOf, bodyOf, FEED, feedOf, isPage, NEW_ARTICLES, PLAYLIST } from './site.ts';

const PORT = 9_000;
export const ORIGIN_ADDRESS = `${addressOf(ORIGIN)}:${PORT}`;

/** Type and lifetime by extension. */
const KINDS: Record<string, readonly [type: string, lifetimeS: number]> = {
  '': ['text/html', 600],
  '.jpg': ['image/jpeg', 86_400],
  '.png': ['image/png', 86_400],
  '.woff2': ['font/woff2', 86_400],
  '.mp4': ['video/mp4', 86_400],
  '.ts': ['video/mp2t', 600],
  '.xml': ['application/rss+xml', 60],
  '.m3u8': ['application/vnd.apple.mpegurl', 1],
};

export class Origin {
  readonly fetches: Fetch[] = [];
  /** The times at which each file has changed. */
  readonly #changes = new Map<string, number[]>();
  readonly #now: () => number;

  constructor(now: () => number) {
    this.#now = now;
  }

  async listen(network: Network): Promise<void> {
    const server = createServer({ keepAliveTimeout: KEEP_ALIVE_MS }, (request, response) => {
      const fetch = {
        path: request.url ?? '',
        site: siteOf(request.socket.remoteAddress ?? ''),
        at: this.#now(),
      };
      setTimeout(() => this.fetches.push({ ...fetch, bytes: this.#respond(request, response) }), THINK_MS);
    });
    network.at(ORIGIN, () => server.listen(PORT));
    await once(server, 'listening');
  }

  change(path: string): void {
    this.#changes.set(path, [...(this.#changes.get(path) ?? []), this.#now()]);
  }

  versionAt(path: string, time: number): number {
    return 1 + (this.#changes.get(path)?.filter((at) => at <= time).length ?? 0);
  }

  #contentOf(path: string, now: number, user: string | undefined): [version: number, body: Buffer] {
    if (path === FEED) return now < 0 ? [1, feedOf([articleOf(ARTICLES)])] : [2, feedOf(NEW_ARTICLES)];
    if (path === PLAYLIST)
      return [SEGMENTS.filter(({ at }) => at <= now).length, Buffer.from(playlistAt(SEGMENTS, now))];
    const version = this.versionAt(path, now);
    return [version, bodyOf(path, version, user)];
  }

  #respond(request: IncomingMessage, response: ServerResponse): number {
    const [path, now] = [request.url ?? '', this.#now()];
    const [type, lifetimeS] = KINDS[extname(path)] ?? KINDS['']!;
    const user = isPage(path) ? /session=(\w+)/.exec(request.headers.cookie ?? '')?.[1] : undefined;
    const [version, body] = this.#contentOf(path, now, user);
    const cacheControl = user ? 'private' : `public, max-age=${lifetimeS}`;
    return sendFile({ body, type, etag: `"${version}"`, cacheControl }, request, response);
  }
}

import { existsSync, mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Client } from 'undici';
import { SCRATCH } from '../isolation.ts';
import type { Network } from '../network/network.ts';
import { portOf } from '../network/ports.ts';
import { ORIGIN } from '../worlds.ts';
import type { Plan } from './plan.ts';
import { NGINX_TLS, runNginx, TEXT_TYPES } from './servers.ts';

const EDITIONS = join(SCRATCH, 'origin.editions');
const SOCKET = join(SCRATCH, 'origin.sock');
/** The files are old, like most files of a site. Unix seconds. */
const MODIFIED_AT = 1.7e9;

/**
 * nginx with Debian's defaults: validators, no lifetimes, and gzip for HTML. The first folder of a path names an edition
 * of the sites.
 */
export class Origin {
  readonly ready: Promise<void>;
  readonly #sites: string;
  readonly #client = new Client('http://origin', { socketPath: SOCKET });
  readonly #sizes = new Map<string, number>();
  #editions = 0;

  constructor(network: Network, { sites, entrants, compressesAll, out }: Plan) {
    this.#sites = sites;
    const ports = entrants.map(
      (_, lane) => `listen ${portOf(lane, 'origin')}; listen ${portOf(lane, 'http')} ssl http2;`,
    );
    const names = entrants.map(({ name }, lane) => `${portOf(lane, 'origin')} ${name};`);
    const http = `
      include /etc/nginx/mime.types;
      tcp_nopush on;
      gzip on;
      ${compressesAll ? `gzip_types ${TEXT_TYPES}; gzip_vary on;` : ''}
      map $server_port $contender { ${names.join(' ')} }
      log_format short '$msec $contender $remote_addr $status $body_bytes_sent $request_uri';
      server {
        listen unix:${SOCKET}; ${ports.join(' ')} ${NGINX_TLS}
        ${out === undefined ? '' : `access_log "${out}/origin.log" short if=$contender;`}
        location / { root ${EDITIONS}; try_files $uri @unchanged; }
        location @unchanged { root "${sites}"; rewrite ^/[^/]+(/.*) $1 break; }
      }`;
    this.ready = runNginx(network, ORIGIN, http);
  }

  /**
   * Returns the folder of a new edition. Presage finds bodies by their hash, so these files get other bytes as well as
   * other names, if their format tolerates that.
   */
  publish(paths: readonly string[]): string {
    const folder = `/e${++this.#editions}`;
    for (const path of paths) {
      const [source, file] = [this.#sites + path, EDITIONS + folder + path];
      if (!existsSync(source)) continue;
      const mark = Buffer.alloc(/\.(html|css|js|svg|jpg|png)$/.test(path) ? this.#editions : 0, '\n');
      mkdirSync(dirname(file), { recursive: true });
      writeFileSync(file, Buffer.concat([readFileSync(source), mark]));
      utimesSync(file, MODIFIED_AT, MODIFIED_AT);
    }
    return folder;
  }

  /** Returns the size of the body that a browser would get without a CDN. */
  async sizeOf(path: string): Promise<number> {
    const known = this.#sizes.get(path);
    if (known !== undefined) return known;
    const { body } = await this.#client.request({
      method: 'GET',
      path,
      headers: { 'accept-encoding': 'gzip, br' },
    });
    const { byteLength } = await body.arrayBuffer();
    this.#sizes.set(path, byteLength);
    return byteLength;
  }
}

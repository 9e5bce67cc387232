import { hash } from 'node:crypto';
import { opendir, unlink } from 'node:fs/promises';
import { join } from 'node:path';
import { printEndpoint } from '../../../config/units.ts';
import { headerOf } from '../../messages/messages.ts';
import { varyNames } from '../../semantics/vary.ts';
import type { Adapter, FrontLayout } from './adapter.ts';
import { forEachConcurrently } from './request.ts';

const CACHE_FILE = /^[\da-f]{32}$/;

/**
 * Open-source nginx has no purge command, so Presage deletes its cache files. Their name is the MD5 of the cache key.
 * The purge module would leave compressed variants in place. A refresh through `proxy_cache_bypass` would keep the old
 * response if the origin has removed the page.
 */
export const nginx: Adapter = {
  log: '/var/log/nginx/presage.log',
  mark: (fields, lease) => [['x-accel-expires', String(lease?.seconds ?? 0)], ...fields],

  /** nginx would store a 304 like a complete response. Its key contains no request header but Accept-Encoding. */
  canCache(status, fields) {
    const names = varyNames(fields);
    return status !== 304 && names !== '*' && names.every((name) => name === 'accept-encoding');
  },

  nameOf: (request) => hash('md5', Buffer.from(headerOf(request, 'presage-key') ?? '', 'latin1')),

  purger({ cache }) {
    const remove = async (name: string) => {
      if (!CACHE_FILE.test(name)) return;
      await unlink(join(cache, name)).catch((error: NodeJS.ErrnoException) => {
        if (error.code !== 'ENOENT') throw error;
      });
    };
    return {
      remove: (_tokens, names) => forEachConcurrently(names, remove),
      removeAll: async () => forEachConcurrently(await opendir(cache), ({ name }) => remove(name)),
    };
  },

  configure: (layout) => [
    { path: '/etc/nginx/conf.d/presage.conf', content: `${definitions(layout)}\n${server(layout)}` },
  ],
};

const definitions = ({ cache, daemon, backups }: FrontLayout) => `\
# Presage deletes purged files from this directory, which must not have "levels".
proxy_cache_path "${cache}" keys_zone=presage:16m max_size=1g inactive=10m use_temp_path=off;

map $http_host $presage_host { "~(:[0-9]+)$" $host$1; default $host; }
# The key contains the hour, so that no response is reused for longer, even while all daemons are down.
map $time_iso8601 $presage_key { "~^(.{13})" "$1 $http_accept_encoding $scheme://$presage_host$request_uri"; }
map $http_upgrade $presage_connection { "" ""; default upgrade; }

# Presage counts the requests that reach it, and reads the others from the log.
map $upstream_cache_status $presage_hit { HIT 1; STALE 1; default 0; }
log_format presage escape=none
  'presage-hit $msec $remote_addr $request_method $status $body_bytes_sent $presage_host $request_uri';

upstream presage {
  # Twice, so that a closed idle connection does not send a request to another PoP.
  server ${printEndpoint(daemon)} max_fails=0;
  server ${printEndpoint(daemon)} max_fails=0;
${backups.map((backup) => `  server ${printEndpoint(backup)} max_fails=0 backup;\n`).join('')}\
  keepalive 64;
  keepalive_timeout 30s;
}
`;

const server = ({ name, address, hosts, log, servesStale }: FrontLayout) => `\
server {
  listen ${address.host.includes(':') ? '[::]:' : ''}${address.port};
  server_name ${hosts.map((host) => (host === '*' ? '~.' : host)).join(' ')};
  access_log "${log}" presage buffer=64k flush=1s if=$presage_hit;
  # Your own directives: TLS, further addresses, a complete access log.
  include presage.d/*.conf;

  location / {
    proxy_pass http://presage;
    proxy_http_version 1.1;
    proxy_connect_timeout 2s;
    proxy_buffer_size 32k;
    proxy_buffers 16 32k;
    proxy_set_header Host $presage_host;
    proxy_set_header Connection $presage_connection;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header X-Forwarded-For $remote_addr;
    proxy_set_header X-Forwarded-Proto $scheme;
    proxy_set_header Accept-Encoding $http_accept_encoding;
    proxy_set_header Presage-Front ${name};
    proxy_set_header Presage-Key $presage_key;

    # Only the lease in X-Accel-Expires allows caching.
    proxy_cache presage;
    proxy_cache_key $presage_key;
    proxy_ignore_headers Cache-Control Expires Vary X-Accel-Redirect;
    proxy_cache_bypass $http_authorization $http_upgrade;
    proxy_cache_use_stale ${servesStale ? 'error' : 'off'};
    proxy_cache_revalidate off;
    proxy_cache_lock off;
    open_file_cache off;

    # Large files pass through, with their ranges and conditions, and are not written to disk.
    proxy_max_temp_file_size 0;
    proxy_cache_max_range_offset 0;
    proxy_set_header If-None-Match $http_if_none_match;
    proxy_set_header If-Modified-Since $http_if_modified_since;
  }
}
`;

import { spawn } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { stop } from '../http-servers.ts';
import { nginxConfig } from '../race/contenders/nginx.ts';
import { fillNginx, nginxFileOf } from './prefill.ts';
import { pathOf, pathsOfTag, send, startOrigin, stockOf } from './site.ts';
import type { Caches } from './traffic.ts';

const BLOCK_BYTES = 4_096;
/** Keys in a MiB of nginx's shared memory, with some room. */
const KEYS_PER_MIB = 6_000;

/** The log has notices, because one of them tells that the cache is loaded. */
const configOf = (directory: string, port: number, origin: string, files: number) =>
  `error_log nginx.log notice;${nginxConfig(`
  proxy_cache_path ${directory}/cache levels=2 keys_zone=bench:${Math.ceil(files / KEYS_PER_MIB)}m max_size=${files * BLOCK_BYTES}
    inactive=1d use_temp_path=off loader_files=100000 loader_threshold=1s loader_sleep=1ms;
  upstream origin { server ${new URL(origin).host}; keepalive 128; keepalive_requests 1000000000; }
  server {
    listen 127.0.0.1:${port};
    keepalive_requests 1000000000;
    location / {
      proxy_pass http://origin;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_cache bench;
      proxy_cache_key $request_uri;
      add_header Cache-Status "nginx; $upstream_cache_status";
    }
  }`)}`;

/** Starts nginx on a full cache with the files of the first PoP. A second one would only repeat it, since they share nothing. */
export async function startNginx(directory: string, files: number) {
  const [origin, port] = [await startOrigin(), await freePort()];
  const url = `http://127.0.0.1:${port}`;
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'nginx.conf'), configOf(directory, port, origin.url, files));
  const start = async () => {
    const child = spawn('nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'nginx.log'], {
      stdio: 'inherit',
    });
    process.on('exit', () => child.kill());
    await until('nginx has a hit', async () => (await send(url, pathOf(0))).isHit);
    return { process: child, url };
  };
  await stop(await start());
  fillNginx(directory, stockOf(0, files));
  const startedAt = performance.now();
  const served = await start();
  const caches: Caches = {
    urls: [url],
    origin,
    // The free nginx has no purges, so operators delete its files.
    purge: async (target) => {
      for (const path of 'tag' in target ? pathsOfTag(target.tag) : [target.path])
        rmSync(nginxFileOf(directory, path), { force: true });
    },
  };
  const isLoaded = () => readFileSync(join(directory, 'nginx.log'), 'utf8').includes('http file cache:');
  return { ...caches, served, startMs: Math.round(performance.now() - startedAt), isLoaded };
}

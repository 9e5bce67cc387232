import { spawn } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Pool } from 'undici';
import { forEachOf } from '../../../../protocol/core/ports/waiting.ts';
import { stop } from '../../http-servers.ts';
import { nginxConfig } from '../../race/contenders/nginx.ts';
import { clientAddress } from '../../race/loads/load.ts';
import { addressOf } from '../../race/network/ports.ts';
import { ORIGIN } from '../../race/worlds.ts';
import { ORIGIN_ADDRESS } from '../origin.ts';
import { fillNginx, nginxFileOf } from '../prefill.ts';
import { hostOf, NEW_ARTICLES, partsOf, RULE, stockOf } from '../site.ts';
import { type Cdn, type Stage, storePattern } from './cdn.ts';
import { startGdnsd } from './gdnsd.ts';

const BLOCK_BYTES = 4_096;
/** nginx does not tell when a reload has taken effect. */
const RELOAD_MS = 1_000;
const WARMING_REQUESTS = 8;
const PROXY =
  'proxy_pass http://next; proxy_set_header Connection ""; add_header Cache-Status "nginx; $upstream_cache_status";';

const configOf = (site: number, rule = '') =>
  nginxConfig(`
  tcp_nopush on;
  keepalive_timeout 1h;
  proxy_cache_path cache levels=2 keys_zone=cache:32m max_size=${stockOf(site).files * BLOCK_BYTES} inactive=7d
    use_temp_path=off loader_files=100000 loader_threshold=1s loader_sleep=1ms;
  upstream next {
    server ${site === ORIGIN ? ORIGIN_ADDRESS : addressOf(ORIGIN)};
    keepalive 64;
    keepalive_requests 1000000;
    keepalive_timeout ${site === ORIGIN ? '60s' : '30m'};
  }
  server {
    listen 80;
    proxy_http_version 1.1;
    proxy_buffers 16 64k;
    proxy_hide_header Cache-Status;
    proxy_cache cache;
    proxy_cache_key $uri$slice_range;
    proxy_cache_lock on;
    proxy_cache_revalidate on;
    proxy_cache_use_stale updating;
    proxy_cache_background_update on;
    location = /health { return 200; }
    location / { ${PROXY} }
    location /articles/ { ${PROXY} proxy_cache_bypass $cookie_session; proxy_no_cache $cookie_session; }
    location /clips/ { ${PROXY} slice 1m; proxy_set_header Range $slice_range; }
    # A viewer must not get an old playlist only because nobody has asked since.
    location /stream/ { ${PROXY} proxy_cache_background_update off; }
    ${rule}
  }`);

/** Does the work of a script that requests each article of the feed, with its parts, from a PoP. */
function warm(pop: number): Promise<void> {
  const paths = NEW_ARTICLES.flatMap((page) => [page, ...partsOf(page)]);
  const pool = new Pool(`http://${addressOf(pop)}`, { localAddress: clientAddress(pop, 0) });
  return forEachOf([...new Set(paths)], WARMING_REQUESTS, async (path) => {
    const { body } = await pool.request({ method: 'GET', path, headers: { host: hostOf('www') } });
    await body.arrayBuffer();
  });
}

export async function startNginx(stage: Stage): Promise<Cdn> {
  // The shield is a further machine, beside the origin.
  const caches = [...stage.pops, ORIGIN];
  const homeOf = (site: number) => join(stage.directory, `nginx-${site}`);
  const configure = (site: number, rule?: string) =>
    writeFileSync(join(homeOf(site), 'nginx.conf'), configOf(site, rule));
  const start = async (site: number) => {
    const words = ['-p', homeOf(site), '-c', 'nginx.conf', '-e', 'log'];
    const child = stage.network.at(site, () => spawn('nginx', words, { stdio: 'inherit' }));
    await storePattern(site);
    return { process: child, url: `http://${addressOf(site)}` };
  };
  for (const site of caches) {
    mkdirSync(homeOf(site));
    configure(site);
  }
  for (const server of await Promise.all(caches.map(start))) await stop(server);
  for (const site of caches) fillNginx(homeOf(site), stockOf(site));
  const servers = await Promise.all(caches.map(start));
  return {
    processes: servers.map((server, at) => [
      server.process,
      ...(caches[at] === ORIGIN ? [] : [startGdnsd(stage, at)]),
    ]),
    published: async () => stage.hasFeed && Promise.all(stage.pops.map(warm)),
    // The free nginx has no purges, so operators delete its files, at the shield first.
    async purge(path) {
      for (const site of caches.toReversed()) rmSync(nginxFileOf(homeOf(site), path), { force: true });
    },
    announce: async () => undefined,
    changeRule() {
      for (const pop of stage.pops) {
        configure(pop, `location ${RULE.folder} { ${PROXY} add_header ${RULE.name} ${RULE.value}; }`);
        servers[pop]!.process.kill('SIGHUP');
      }
      return sleep(RELOAD_MS);
    },
    stored: async (pop) =>
      readdirSync(join(homeOf(pop), 'cache'), { recursive: true, withFileTypes: true }).filter((one) =>
        one.isFile(),
      ).length,
    details: async (pop) => ({ log: readFileSync(join(homeOf(pop), 'log'), 'utf8') }),
  };
}

import { spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { awaitReady, type Daemon, until } from '../../../e2e/daemon.ts';
import { isMeshed, outputOf } from '../contenders/presage.ts';
import { NODE_WITHOUT_PRIORITY, SCRATCH } from '../isolation.ts';
import { type Network, sysctl } from '../network/network.ts';
import { addressOf, portOf, type Service } from '../network/ports.ts';
import { ORIGIN } from '../worlds.ts';
import { type Entrant, NEAR, nginxSiteOf, REGIONS, type Region } from './plan.ts';
import { CERTIFICATE, KEY, NGINX_TLS, runNginx, TEXT_TYPES } from './servers.ts';
import { BROTLI_MODULE } from './sites.ts';

/** A lane is the number of a contender, which decides its ports. */
const endpointOf = (lane: number, site: number, service: Service) =>
  `${addressOf(site)}:${portOf(lane, service)}`;

/** Returns where the visitors of a region reach a contender. */
export function entranceOf(name: string, lane: number, region: Region): string {
  if (name === 'origin') return endpointOf(lane, ORIGIN, 'http');
  return endpointOf(lane, name === 'nginx' ? nginxSiteOf(region) : region, 'http');
}

/** The lifetimes and the bypass are those of the preset `static`. */
const cacheOf = (next: string, server: string): string => `
  proxy_cache_path cache keys_zone=cache:8m inactive=7d use_temp_path=off;
  keepalive_timeout 1h;
  upstream next { server ${next}; keepalive 64; keepalive_timeout 30m; }
  server {
    ${server}
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_set_header Host $host;
    proxy_buffers 16 64k;
    proxy_cache cache;
    proxy_cache_key $host$request_uri;
    proxy_cache_lock on;
    proxy_cache_revalidate on;
    proxy_cache_use_stale updating;
    proxy_cache_background_update on;
    proxy_hide_header Cache-Status;
    add_header Cache-Status "nginx; $upstream_cache_status";
    location / { proxy_pass http://next; proxy_cache_valid 200 1h; }
    location ~ \\.html$ {
      proxy_pass http://next;
      proxy_cache_valid 200 1m;
      proxy_cache_bypass $http_cookie;
      proxy_no_cache $http_cookie;
    }
  }`;

/** The shield compresses with Brotli. The PoPs keep little unsent, and write small TLS records. */
async function startNginx(network: Network, lane: number, sites: string): Promise<void> {
  const shield = `listen ${portOf(lane, 'shield')}; gzip_vary on; brotli on; brotli_comp_level 5; brotli_types ${TEXT_TYPES};`;
  const pop = `listen ${portOf(lane, 'http')} ssl http2; ${NGINX_TLS} ssl_buffer_size 4k;`;
  const modules = `load_module "${join(sites, BROTLI_MODULE)}";`;
  await runNginx(network, NEAR, cacheOf(endpointOf(lane, ORIGIN, 'origin'), shield), modules);
  for (const site of REGIONS.map(nginxSiteOf)) {
    network.at(site, () => sysctl('tcp_notsent_lowat', 16_384));
    await runNginx(network, site, cacheOf(endpointOf(lane, NEAR, 'shield'), pop));
  }
}

/** Follows the tutorial "From one machine to three", with a certificate from a file. */
async function startPresage(network: Network, lane: number, { name, program }: Entrant): Promise<Daemon[]> {
  const cwd = join(SCRATCH, name);
  mkdirSync(cwd);
  const launch = (site: number, ...words: string[]) =>
    network.at(site, () =>
      spawn('setpriv', [...NODE_WITHOUT_PRIORITY, program, ...words, `--data-dir=${cwd}/${site}`], {
        cwd,
        stdio: ['ignore', 'pipe', 'pipe'],
      }),
    );
  const start = (site: number, ...identity: string[]) => {
    const flags = [
      `--http=https://:${portOf(lane, 'http')}`,
      `--http-tls-certificate=${CERTIFICATE}`,
      `--http-tls-key=${KEY}`,
      '--dns=off',
      `--listen=/ip4/${addressOf(site)}/tcp/${portOf(lane, 'p2p')}`,
      `--transfer=${endpointOf(lane, site, 'transfer')}`,
      '--storage-budget=1GiB',
    ];
    return awaitReady(launch(site, 'start', ...flags, ...identity), `${cwd}/${site}`);
  };
  const origin = `--origin=http://${endpointOf(lane, ORIGIN, 'origin')}`;
  const preset = name.startsWith('bare') ? [] : ['--preset=static'];
  const first = await start(NEAR, '--name=near', `--address=${addressOf(NEAR)}`, origin, ...preset);
  const joining: Promise<Daemon>[] = [];
  for (const site of REGIONS) {
    const token = await outputOf(launch(NEAR, 'invite', `far${site}@${addressOf(site)}`));
    joining.push(start(site, `--join=${token}`));
  }
  const pops = [first, ...(await Promise.all(joining))];
  for (const pop of pops) await until('the PoPs are connected', () => isMeshed(pop, pops.length));
  return pops;
}

/** Starts a contender, and returns its PoPs if it is Presage. */
export async function startContender(
  network: Network,
  lane: number,
  entrant: Entrant,
  sites: string,
): Promise<Daemon[]> {
  if (entrant.name === 'nginx') await startNginx(network, lane, sites);
  else if (entrant.name !== 'origin') return startPresage(network, lane, entrant);
  return [];
}

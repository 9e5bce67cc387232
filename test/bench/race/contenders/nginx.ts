import { spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Client } from 'undici';
import { until } from '../../../e2e/daemon.ts';
import { addressOf, type ContenderName, portOf, type Service } from '../network/ports.ts';
import { ORIGIN } from '../worlds.ts';
import type { Server, Stage } from './contender.ts';

const TICK_MS = 500;
const FOR_EVENTS =
  'proxy_buffers 16 64k; proxy_cache_use_stale updating; proxy_cache_lock_timeout 30s; proxy_cache_lock_age 30s;';
const FOR_PLAYERS = 'slice 1m; proxy_cache_key $uri$slice_range; proxy_set_header Range $slice_range;';

/** Returns a configuration for one worker, with further directives of its `http` block. */
export const nginxConfig = (http: string): string => `
daemon off;
user root;
worker_processes 1;
pid pid;
error_log log warn;
events { worker_connections 16384; }
http {
  access_log off;
  sendfile on;
  keepalive_requests 1000000;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path temp;`).join(' ')}
  ${http}
}`;

/**
 * The cache manager enforces `max_size` only when it wakes up: every 10 s, or when an entry of any cache is due. The
 * only entry of the cache `tick` is always about to be due, which makes that once a second.
 */
const configOf = (listen: string, upstream: string, tick: string, budget: number, further: string) =>
  nginxConfig(`
  proxy_cache_path cache keys_zone=cache:16m max_size=${budget} inactive=7d use_temp_path=off;
  proxy_cache_path tick keys_zone=tick:64k inactive=1s;
  upstream next { server ${upstream}; keepalive 32; keepalive_requests 1000000; }
  server { listen ${tick}; return 200; }
  server {
    listen ${listen};
    location = /tick { proxy_pass http://${tick}; proxy_cache tick; proxy_cache_valid 1d; }
    location / {
      proxy_pass http://next;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_cache cache;
      proxy_cache_lock on;
      proxy_cache_revalidate on;
      ${further}
      add_header X-Cache $upstream_cache_status;
    }
  }`);

interface Tuning {
  /** Whether the PoPs fetch through a further nginx near the origin. */
  readonly hasShield: boolean;
  /** Further directives for the cached location. */
  readonly further: string;
}

function usualTuning(contender: ContenderName, { plan }: Stage): Tuning {
  const hasPlayers = plan.load.requests.some(({ startBytes }) => startBytes);
  const further = (plan.isEvent ? FOR_EVENTS : '') + (hasPlayers ? FOR_PLAYERS : '');
  return { hasShield: contender === 'nginx-shield', further };
}

/** Starts nginx at every PoP. */
export function startNginx(
  contender: ContenderName,
  stage: Stage,
  { hasShield, further } = usualTuning(contender, stage),
): Promise<Server[]> {
  const { plan, network, directory } = stage;
  const shieldSite = plan.isEvent ? 0 : ORIGIN;
  const start = async (site: number, service: Service, upstream: Service): Promise<Server> => {
    const name = service === 'shield' ? service : plan.world.pops[site]!;
    const home = join(directory, name);
    const listen = `${addressOf(site)}:${portOf(contender, service)}`;
    const next = `${addressOf(upstream === 'shield' ? shieldSite : ORIGIN)}:${portOf(contender, upstream)}`;
    const config = configOf(
      listen,
      next,
      `127.0.0.${service === 'shield' ? 2 : 1}:${portOf(contender, 'tick')}`,
      plan.budget,
      further,
    );
    mkdirSync(home);
    writeFileSync(join(home, 'nginx.conf'), config);
    const { pid } = network.at(site, () =>
      spawn('nginx', ['-p', home, '-c', 'nginx.conf'], { stdio: ['ignore', 'ignore', 'inherit'] }),
    );
    const client = new Client(`http://${listen}`);
    const tick = async () => (await client.request({ method: 'GET', path: '/tick' })).body.dump();
    await until(`nginx listens on ${listen}`, () => tick().then(() => true));
    let isKilled = false;
    const ticking = setInterval(() => tick().catch((error) => isKilled || Promise.reject(error)), TICK_MS);
    const kill = () => {
      isKilled = true;
      clearInterval(ticking);
      // The master ends its worker at once.
      process.kill(pid!, 'SIGTERM');
    };
    return { name, pid, kill, details: async () => ({ log: readFileSync(join(home, 'log'), 'utf8') }) };
  };
  const pops = plan.world.pops.map((_, pop) => start(pop, 'http', hasShield ? 'shield' : 'origin'));
  return Promise.all(hasShield ? [...pops, start(shieldSite, 'shield', 'origin')] : pops);
}

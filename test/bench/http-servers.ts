import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { ONE } from '../integration/http/certificates.ts';
import { freePort } from '../support/ports.ts';
import { nginxConfig } from './race/contenders/nginx.ts';

/** Size of the memory cache of Presage and Varnish if one request is repeated, MiB. */
export const MEMORY_MB = 256;
/** The load generator and the origin have a core of their own, unless the benchmark is confined to one. */
export const CORES = { server: 0, load: availableParallelism() > 1 ? 1 : 0 };

/** A server under load, on the first core. */
export interface Served {
  readonly process: ChildProcess;
  /** Base URL, without a path. */
  readonly url: string;
  /** The server through which some of its misses go. Its processor time counts too. */
  readonly parent?: Served;
}

const program = (name: string) => fileURLToPath(new URL(name, import.meta.url));
const root = fileURLToPath(new URL('../..', import.meta.url));

/** Pins a command to a core. Servers use core 0; the load generator and the origin use core 1. */
export function pinned(command: readonly string[], core: 0 | 1 = 0): string[] {
  return CORES.load > 0 ? ['taskset', '-c', String(core), ...command] : [...command];
}

function start(
  command: readonly string[],
  core: 0 | 1 = 0,
  errors: 'inherit' | 'ignore' = 'inherit',
): ChildProcess {
  const [file = '', ...rest] = pinned(command, core);
  return spawn(file, rest, { cwd: root, stdio: ['ignore', 'pipe', errors] });
}

async function firstLine(child: ChildProcess): Promise<string> {
  if (!child.stdout) throw new Error('no output to read');
  for await (const line of createInterface({ input: child.stdout })) {
    child.stdout.resume();
    return line;
  }
  throw new Error(`${child.spawnargs.join(' ')} did not start`);
}

/** Starts a program of this directory, and reads its port from its output. */
export async function printing(name: string, args: readonly string[], core: 0 | 1 = 0): Promise<Served> {
  const child = start([process.execPath, program(name), ...args], core);
  return { process: child, url: `http://127.0.0.1:${await firstLine(child)}` };
}

export const startOrigin = () => printing('./http/origin.ts', [], 1);
/** Starts the edge without the rest of the daemon. */
export const startEdge = (origin: string) => printing('./http/edge.ts', [origin]);
/** Starts Node's own HTTP server with one body in memory. */
export const startBare = (bytes: number) => printing('./http/bare.ts', [String(bytes)]);

/** The same with `node:http2`. */
export async function startBareHttp2(bytes: number): Promise<Served> {
  const served = await printing('./http/bare.ts', [String(bytes), 'h2']);
  return { ...served, url: served.url.replace('http:', 'https:') };
}

/** Starts the daemon as an operator would. `name` is that of its data directory, and `isSecure` enables TLS and HTTP/2. */
export async function startPresage(
  directory: string,
  origin: string,
  { name, isSecure, flags }: { name: string; isSecure: boolean; flags: readonly string[] },
): Promise<Served> {
  const tls = isSecure ? await certificates(directory) : undefined;
  const child = start([
    ...[process.execPath, 'node/presage.ts', 'start', '--data-dir', join(directory, name)],
    ...['--origin', origin, '--http', '127.0.0.1:0', '--dns', 'off', '--log-level', 'warn'],
    ...(tls ? ['--http-tls-certificate', tls.certificate, '--http-tls-key', tls.key] : []),
    ...flags,
  ]);
  const url = /\bhttp=(\S+)/.exec(await firstLine(child))?.[1];
  if (url === undefined) throw new Error('the daemon serves no HTTP');
  return { process: child, url };
}

/** Starts nginx with one worker, `proxy_cache` on disk, an open file cache and request collapsing. Origins take turns. */
export async function startNginx(
  directory: string,
  origins: string | readonly string[],
  { nginx = 'nginx', core = 0, http = '' }: { nginx?: string; core?: 0 | 1; http?: string } = {},
): Promise<Served & { secure: string }> {
  const [port, securePort] = [await freePort(), await freePort()];
  const { certificate, key } = await certificates(directory);
  const file = join(directory, 'nginx.conf');
  const urls = [origins].flat().map((origin) => new URL(origin));
  const upstreams = urls.map(({ host }) => `server ${host};`);
  await writeFile(
    file,
    `worker_rlimit_nofile 16384;${nginxConfig(`
  tcp_nopush on; ${http}
  proxy_cache_path ${directory}/cache levels=1:2 keys_zone=bench:64m max_size=10g inactive=1d use_temp_path=off;
  open_file_cache max=10000;
  upstream origin { ${upstreams.join(' ')} keepalive 128; keepalive_requests 1000000000; }
  server {
    listen 127.0.0.1:${port} backlog=4096;
    listen 127.0.0.1:${securePort} ssl http2 backlog=4096;
    keepalive_requests 1000000000;
    ssl_protocols TLSv1.2 TLSv1.3;
    ssl_certificate ${certificate};
    ssl_certificate_key ${key};
    location / {
      proxy_pass ${urls[0]?.protocol}//origin;
      proxy_ssl_protocols TLSv1.3;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_buffer_size 16k;
      proxy_buffers 16 16k;
      proxy_cache bench;
      proxy_cache_lock on;
      proxy_cache_revalidate on;
      # Otherwise, uncacheable requests would wait for the lock.
      proxy_cache_bypass $args;
    }
  }`)}`,
  );
  const child = start([nginx, '-c', file, '-p', directory, '-e', join(directory, 'nginx.log')], core);
  const url = (scheme: string, at: number) => `${scheme}://127.0.0.1:${at}`;
  return { process: child, url: url('http', port), secure: url('https', securePort) };
}

/** Starts Varnish with its defaults and a memory cache. */
export async function startVarnish(directory: string, origin: string): Promise<Served> {
  const port = await freePort();
  // As root, Varnish would switch to a user that cannot read this directory.
  const jail = process.getuid?.() === 0 ? ['-j', 'none'] : [];
  const command = [
    ...['varnishd', '-F', ...jail, '-n', join(directory, 'varnish'), '-T', 'none'],
    ...['-a', `127.0.0.1:${port}`, '-b', new URL(origin).host, '-s', `malloc,${MEMORY_MB}m`],
  ];
  // Varnish writes its startup messages to stderr.
  const child = start(command, 0, 'ignore');
  child.stdout?.resume();
  return { process: child, url: `http://127.0.0.1:${port}` };
}

export async function certificates(directory: string): Promise<{ certificate: string; key: string }> {
  const at = { certificate: join(directory, 'certificate.pem'), key: join(directory, 'key.pem') };
  // Servers start together, and one may be reading the files already.
  if (existsSync(at.key)) return at;
  writeFileSync(at.certificate, ONE.certificate);
  writeFileSync(at.key, ONE.key, { mode: 0o600 });
  return at;
}

export async function stop({ process: child }: Served): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill('SIGTERM');
  await once(child, 'exit');
}

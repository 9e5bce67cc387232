import { execFile } from 'node:child_process';
import { readFile, rm } from 'node:fs/promises';
import { request as plain } from 'node:http';
import { request as secure } from 'node:https';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { pinned, type Served } from './http-servers.ts';
import { cpuSeconds, residentMiB } from './processes.ts';
import { quantile } from './statistics.ts';

const SECONDS = 2;
/** Number of wrk connections, each with one request in flight. */
export const CONNECTIONS = 64;
/** Options of h2load that keep as many requests in flight. */
export const HTTP1 = ['-c', `${CONNECTIONS}`, '--h1'];
export const HTTP2 = ['-c', '16', '-m', '4'];

const execute = promisify(execFile);

/** Result of one load run. */
export interface Loaded {
  readonly requests: number;
  /** Requests per second. */
  readonly rate: number;
  /** Requests per CPU second of the server, which depends less on other load on the machine. */
  readonly ratePerCpu: number;
  /** Undefined for h2load, which does not report it. */
  readonly p99Ms: number | undefined;
  readonly rssMiB: number;
}

/** Generates HTTP/1.1 load with wrk. `script` is a Lua file that chooses the requests. */
export function byWrk(
  server: Served,
  path: string,
  headers: readonly string[] = [],
  script?: string,
): Promise<Loaded> {
  return loaded(server, async () => {
    const fields = headers.flatMap((header) => ['-H', header]);
    const limits = ['-t1', `-c${CONNECTIONS}`, `-d${SECONDS}s`, '--latency', '--timeout', '30s'];
    const scripted = script === undefined ? [] : ['-s', script];
    const stdout = await run(['wrk', ...limits, ...fields, ...scripted, `${server.url}${path}`]);
    const errors = /Non-2xx or 3xx responses: (\d+)|Socket errors: (.*)/.exec(stdout);
    if (errors) throw new Error(`wrk reports ${errors[0]}`);
    const latency = /99%\s+([\d.]+)(us|ms|s)/.exec(stdout);
    const scale = { us: 0.001, ms: 1, s: 1000 }[latency?.[2] ?? 'ms'] ?? 1;
    return {
      requests: Number(/(\d+) requests in/.exec(stdout)?.[1]),
      rate: Number(/Requests\/sec:\s+([\d.]+)/.exec(stdout)?.[1]),
      p99Ms: Number(latency?.[1]) * scale,
    };
  });
}

/** Generates load with h2load. Each connection requests the paths in turn. */
export function byH2load(
  server: Served,
  paths: string | readonly string[],
  options: readonly string[] = HTTP2,
): Promise<Loaded> {
  return loaded(server, async () => {
    const urls = [paths].flat().map((path) => `${server.url}${path}`);
    const stdout = await run(['h2load', '-t1', `-D${SECONDS}`, ...options, ...urls]);
    const protocol = options.includes('--h1') ? 'http/1.1' : 'h2';
    const counted = /(\d+) succeeded, (\d+) failed, (\d+) errored/.exec(stdout);
    if (!stdout.includes(`Application protocol: ${protocol}`) || counted?.[2] !== '0' || counted[3] !== '0')
      throw new Error(`h2load reports ${stdout}`);
    return {
      requests: Number(counted[1]),
      rate: Number(/, ([\d.]+) req\/s/.exec(stdout)?.[1]),
      p99Ms: undefined,
    };
  });
}

/** Returns the 99th percentile of the latency at `rate` requests per second, ms. h2load sends them in bursts of 10 ms. */
export async function p99At(
  rate: number,
  server: Served,
  path: string,
  options: readonly string[],
  directory: string,
): Promise<number> {
  const log = join(directory, 'latencies.tsv');
  const connections = Number(options[options.indexOf('-c') + 1]);
  await byH2load(server, path, [
    ...options,
    `--rps=${rate / connections}`,
    `--log-file=${log}`,
    '--warm-up-time=500ms',
  ]);
  const lines = (await readFile(log, 'utf8')).trimEnd().split('\n');
  await rm(log);
  const microseconds = lines.map((line) => Number(line.split('\t')[2]));
  return quantile(microseconds, 0.99) / 1_000;
}

/** Opens a TLS connection for each request. */
export function byConnector(server: Served, path: string, kind: 'full' | 'resumed'): Promise<Loaded> {
  return loaded(server, async () => {
    const program = join(import.meta.dirname, 'http/connector.ts');
    const requests = Number(
      await run([process.execPath, program, `${server.url}${path}`, `${SECONDS}`, kind]),
    );
    return { requests, rate: requests / SECONDS, p99Ms: undefined };
  });
}

async function loaded(
  server: Served,
  load: () => Promise<Pick<Loaded, 'requests' | 'rate' | 'p99Ms'>>,
): Promise<Loaded> {
  const { pid } = server.process;
  const before = await cpuSeconds(pid);
  const outcome = await load();
  const ratePerCpu = outcome.requests / ((await cpuSeconds(pid)) - before);
  return { ...outcome, ratePerCpu, rssMiB: await residentMiB(pid) };
}

async function run(command: readonly string[]): Promise<string> {
  const [file = '', ...args] = pinned(command, 1);
  return (await execute(file, args)).stdout;
}

/** Sends one request on a new connection. Returns the body length, or undefined on failure. */
function lengthOf(url: string): Promise<number | undefined> {
  const { promise, resolve } = Promise.withResolvers<number | undefined>();
  const request = url.startsWith('https:') ? secure : plain;
  request(url, { agent: false, rejectUnauthorized: false }, (response) => {
    let length = 0;
    response.on('data', (part: Buffer) => {
      length += part.length;
    });
    response.on('end', () => resolve(response.statusCode === 200 ? length : undefined));
    response.on('error', () => resolve(undefined));
  })
    .on('error', () => resolve(undefined))
    .end();
  return promise;
}

/** Warms the cache by requesting a URL until six responses were complete. */
export async function warm(url: string, bytes: number): Promise<void> {
  let right = 0;
  for (let attempt = 0; attempt < 200; attempt += 1) {
    if ((await lengthOf(url)) === bytes) right += 1;
    if (right > 5) return;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  throw new Error(`${url} does not respond`);
}

import { type ChildProcess, type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { flagOf, PATHS, specOf } from '../../node/config/keys.ts';
import { withoutPriority } from '../support/priority.ts';

const root = resolve(import.meta.dirname, '../..');
/**
 * The script that daemons run: the sources, or the bundle of the package in `npm run test:all`. It is relative, because
 * the upgrade test starts an older release by changing the directory.
 */
export const PROGRAM = process.env.TEST_PROGRAM ?? 'node/presage.ts';
/** The absolute path of that script, for the commands that tests run. */
export const PRESAGE = resolve(root, PROGRAM);

/** Running daemons, which are killed when the test process exits. */
const running = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

/** A real daemon in a process of its own. */
export interface Daemon {
  readonly process: ChildProcess;
  readonly dataDir: string;
  /** Fields of the ready line: name, id, http, dns, rpc, p2p. */
  readonly ready: Readonly<Record<string, string>>;
  readonly readyMs: number;
  /** Returns the log output so far. */
  log(): string;
  rpc<T>(method: string, params?: object): Promise<T>;
  stop(signal?: NodeJS.Signals): Promise<number | null>;
}

/** Creates a temporary directory and registers its removal with `finish`. */
export function scratch(finish: (fn: () => void) => void): string {
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  finish(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

const SINGLE = new Set(PATHS.filter((path) => !specOf(path).kind.list).map((path) => `--${flagOf(path)}`));

/** Lets the flags of a test replace those of its fixture, because the command refuses two values. */
function withoutOverridden(flags: readonly string[]): string[] {
  const isOverridden = (at: number) => SINGLE.has(flags[at] ?? '') && flags.includes(flags[at]!, at + 1);
  return flags.filter((_, at) => !isOverridden(at) && !isOverridden(at - 1));
}

/** Runs `presage start` on free loopback ports, passes the pid to `spawned`, and waits for the ready line. */
export async function startDaemon(
  dataDir: string,
  flags: readonly string[] = [],
  spawned: (pid: number | undefined) => void = () => undefined,
  launcher: readonly string[] = process.env.VITEST ? withoutPriority() : [],
): Promise<Daemon> {
  const [program = '', ...args] = [...launcher, process.execPath];
  const given = (flag: string) => flags.includes(flag);
  const child = spawn(
    program,
    [
      ...args,
      PROGRAM,
      'start',
      '--data-dir',
      dataDir,
      ...(given('--http') || process.env.PRESAGE_CONFIG ? [] : ['--http', '127.0.0.1:0']),
      ...withoutOverridden(flags),
    ],
    {
      cwd: root,
      stdio: ['ignore', 'pipe', 'pipe'],
      env: {
        // Tests get the threads of a machine with three cores wherever they run. Benchmarks get those of their machine.
        ...(process.env.VITEST && { PRESAGE_HTTP_THREADS: '2' }),
        PRESAGE_DNS_LISTEN: '127.0.0.1:0',
        ...process.env,
      },
    },
  );
  spawned(child.pid);
  return awaitReady(child, dataDir);
}

/** Waits for the ready line of a daemon that has just been spawned. */
export async function awaitReady(
  child: ChildProcessByStdio<null, Readable, Readable>,
  dataDir: string,
): Promise<Daemon> {
  const startedAt = performance.now();
  let logged = '';
  child.stderr.on('data', (chunk: Buffer) => {
    logged += chunk.toString();
  });
  running.add(child);
  const exited = once(child, 'exit').finally(() => running.delete(child));
  const line = await Promise.race([
    once(createInterface({ input: child.stdout }), 'line').then(([text]) => String(text)),
    exited.then(([code]) => {
      throw new Error(`the daemon exited with ${code} before it was ready\n${logged}`);
    }),
  ]);
  const ready = Object.fromEntries(
    line
      .split(' ')
      .filter((word) => word.includes('='))
      .map((word) => [word.slice(0, word.indexOf('=')), word.slice(word.indexOf('=') + 1)]),
  );
  const readyMs = performance.now() - startedAt;
  return {
    process: child,
    dataDir,
    ready,
    readyMs,
    log: () => logged,
    rpc: (method, params) => call(join(dataDir, 'rpc.sock'), method, params),
    async stop(signal = 'SIGTERM') {
      if (child.exitCode === null && child.signalCode === null) {
        child.kill(signal);
        // After SIGSTOP, a process handles signals only once it continues.
        if (signal !== 'SIGKILL') child.kill('SIGCONT');
        await exited;
      }
      return child.exitCode;
    },
  };
}

async function call<T>(socketPath: string, method: string, params: object = {}): Promise<T> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
  const { text } = await http({
    socketPath,
    path: '/rpc',
    method: 'POST',
    body,
    headers: { 'content-type': 'application/json' },
  });
  const reply = JSON.parse(text) as { result?: T; error?: { message: string } };
  if (reply.error) throw new Error(`${method}: ${reply.error.message}`);
  return reply.result as T;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
  readonly text: string;
}

/** Sends one request and reads the whole response. */
export function http(options: {
  readonly url?: string;
  readonly socketPath?: string;
  readonly path?: string;
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly localAddress?: string | undefined;
  /** Maximum time without data. Default: 60 s. */
  readonly timeoutMs?: number;
}): Promise<HttpResponse> {
  const { url, body, socketPath, path, method = 'GET', headers = {}, timeoutMs = 60_000 } = options;
  const target = url === undefined ? undefined : new URL(url);
  return new Promise((settle, fail) => {
    const sent = request(
      {
        method,
        headers: { ...headers },
        agent: false,
        localAddress: options.localAddress,
        timeout: timeoutMs,
        ...(socketPath === undefined ? {} : { socketPath }),
        ...(target
          ? { host: target.hostname, port: target.port, path: target.pathname + target.search }
          : { path }),
      },
      (response) => {
        const parts: Buffer[] = [];
        response.on('data', (part: Buffer) => parts.push(part));
        response.on('error', fail);
        response.on('end', () => {
          const whole = Buffer.concat(parts);
          const flat = Object.entries(response.headers).map(([name, value]) => [name, String(value)]);
          settle({
            status: response.statusCode ?? 0,
            headers: Object.fromEntries(flat),
            body: whole,
            text: whole.toString(),
          });
        });
      },
    );
    sent.on('timeout', () => sent.destroy(new Error(`no response within ${timeoutMs} ms`)));
    sent.on('error', fail);
    sent.end(body);
  });
}

/**
 * Polls until `probe` returns true. Retries after errors, but not after a failed assertion. The default timeout allows
 * for a slow machine under load.
 */
export async function until(
  what: string,
  probe: () => Promise<boolean> | boolean,
  withinMs = 90_000,
): Promise<void> {
  const startedAt = performance.now();
  const end = startedAt + withinMs;
  let last: unknown;
  while (performance.now() < end) {
    try {
      if (await probe()) return;
    } catch (error) {
      if (error instanceof Error && error.name === 'AssertionError') throw error;
      last = error;
    }
    // Asking two daemons every 50 ms takes up to 40 % of a core, so a long wait asks less often.
    const pauseMs = Math.min(300, 50 + (performance.now() - startedAt) / 5);
    await new Promise((done) => setTimeout(done, pauseMs));
  }
  throw new Error(`not within ${withinMs} ms: ${what}${last ? ` (${String(last)})` : ''}`);
}

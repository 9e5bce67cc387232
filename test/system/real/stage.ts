import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import type { Server } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { PATH } from '../../support/programs.ts';

/** Running servers. SIGTERM lets them end their own workers. */
const running = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of running) child.kill();
});

interface Options {
  /** Ends a server. Default: SIGTERM. */
  readonly signal?: NodeJS.Signals;
  readonly cwd?: string;
  readonly env?: Readonly<Record<string, string>>;
}

/** A temporary directory and the programs that run in it. They see nothing of the user's environment. */
export class Stage {
  #root: string | undefined;
  readonly #cleanUps: (() => unknown)[] = [];

  /** Created on first use, because nothing closes the stage of a skipped test. */
  get #directory(): string {
    this.#root ??= mkdtempSync(join(tmpdir(), 'presage-real-'));
    return this.#root;
  }

  /** Returns a new, empty directory. */
  folder(name: string): string {
    return mkdtempSync(join(this.#directory, `${name}-`));
  }

  /** Runs a program to its end, and returns its output. Throws if it fails. */
  async run(program: string, args: readonly string[], options: Options = {}): Promise<string> {
    const job = promisify(execFile)(program, args, this.#settings(options));
    this.defer(() => job.child.kill());
    return (await job).stdout;
  }

  /** Starts a server, and waits until it listens on `port`. */
  async serve(port: number, program: string, args: readonly string[], options: Options = {}): Promise<void> {
    const child = spawn(program, args, { ...this.#settings(options), stdio: ['ignore', 'pipe', 'pipe'] });
    let output = '';
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk) => {
        output = (output + chunk).slice(-4_000);
      });
    await once(child, 'spawn');
    running.add(child);
    const exited = once(child, 'exit').finally(() => running.delete(child));
    this.defer(() => child.kill(options.signal) && exited);
    await until(`${program} listens`, () => !running.has(child) || accepts(port));
    if (!running.has(child)) throw new Error(`${program} has ended\n${output}`);
  }

  /** Lets a server of this process listen, and returns its port. */
  async listen(server: Server): Promise<number> {
    const port = await freePort();
    await once(server.listen(port, '127.0.0.1'), 'listening');
    this.defer(() => server.close().closeAllConnections());
    return port;
  }

  /** Registers work for `close`, which does the latest first. */
  defer(cleanUp: () => unknown): void {
    this.#cleanUps.push(cleanUp);
  }

  async close(): Promise<void> {
    for (const cleanUp of this.#cleanUps.splice(0).reverse()) await cleanUp();
    if (this.#root) rmSync(this.#root, { recursive: true, force: true });
    this.#root = undefined;
  }

  #settings({ cwd = this.#directory, env }: Options) {
    return { cwd, env: { PATH, HOME: this.#directory, TMPDIR: this.#directory, ...env } };
  }
}

/** Writes files below a directory, with their folders. */
/** Dates a file a day back. One that may still be being uploaded gets a shorter lifetime from a preset. */
export function settle(path: string): void {
  const yesterday = new Date(Date.now() - 86_400_000);
  utimesSync(path, yesterday, yesterday);
}

export function writeFiles(directory: string, files: Readonly<Record<string, string | Buffer>>): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), content);
    settle(join(directory, name));
  }
}

async function accepts(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1');
  await once(socket, 'connect');
  socket.destroy();
  return true;
}

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { extname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { PresageError } from '../../../../protocol/core/errors.ts';

export interface DemoDaemonOptions {
  readonly name: string;
  /** Directory with its configuration file `presage.toml`, its data and its log. */
  readonly directory: string;
}

/** Timeout for a daemon to become ready, ms. */
const READY_MS = 60_000;
/** Time between SIGTERM and SIGKILL, ms. */
const STOP_MS = 30_000;

/** The daemon of one PoP as a child process. */
export class DemoDaemon {
  readonly #options: DemoDaemonOptions;
  readonly #crashed: (reason: string) => void;
  #child: ChildProcess | undefined;
  #expected = false;

  /** `crashed` is called when the daemon exits unexpectedly. */
  constructor(options: DemoDaemonOptions, dependencies: { readonly crashed: (reason: string) => void }) {
    this.#options = options;
    this.#crashed = dependencies.crashed;
  }

  get #running(): ChildProcess | undefined {
    return this.#child?.exitCode === null && this.#child.signalCode === null ? this.#child : undefined;
  }

  /** Starts the daemon and waits for its first line of output, which means that it is ready. Throws `INTERNAL`. */
  async start(): Promise<void> {
    const self = fileURLToPath(import.meta.url);
    const program = join(self, '../../../..', `presage${extname(self)}`);
    const { name, directory } = this.#options;
    const log = openSync(join(directory, 'presage.log'), 'a');
    const child = spawn(
      process.execPath,
      [program, 'start', '--config', join(directory, 'presage.toml')],
      // With a separate process group, Ctrl-C reaches only the demo, which then shuts the daemons down.
      { stdio: ['ignore', 'pipe', log], detached: true, env: environment() },
    );
    closeSync(log);
    this.#child = child;
    this.#expected = false;
    child.on('exit', (code, signal) => {
      if (!this.#expected) this.#crashed(`${name} exited (${signal ?? `code ${code}`})`);
    });
    return new Promise((resolve, reject) => {
      const fail = (reason: string) => {
        clearTimeout(timer);
        reject(new PresageError('INTERNAL', `${name} ${reason}; see ${directory}/presage.log`));
      };
      const timer = setTimeout(() => fail(`was not ready within ${READY_MS} ms`), READY_MS);
      child.once('error', (error) => fail(`did not start: ${error.message}`));
      child.once('exit', (code, signal) => fail(`exited before it was ready (${signal ?? `code ${code}`})`));
      child.stdout?.setEncoding('utf8').on('data', (text: string) => {
        if (!text.includes('\n')) return;
        clearTimeout(timer);
        resolve();
      });
    });
  }

  /** Sends SIGKILL synchronously, as an `exit` handler needs it, and waits for the exit. */
  async kill(): Promise<void> {
    await this.#end('SIGKILL');
  }

  /** Sends SIGTERM. Returns the exit code, or `null` if the daemon had to be killed or was not running. */
  stop(): Promise<number | null> {
    const timer = setTimeout(() => this.#child?.kill('SIGKILL'), STOP_MS);
    return this.#end('SIGTERM').finally(() => clearTimeout(timer));
  }

  async #end(signal: NodeJS.Signals): Promise<number | null> {
    this.#expected = true;
    const child = this.#running;
    if (!child) return null;
    const ended = new Promise<number | null>((resolve) => child.once('exit', resolve));
    child.kill(signal);
    return ended;
  }
}

/** Returns the environment without `PRESAGE_*`, which would override the configuration file of every PoP. */
function environment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('PRESAGE_')));
}

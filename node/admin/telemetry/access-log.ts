import * as fs from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Config } from '../../config/config.ts';
import type { FinishedRequest } from '../../http/cache/observation.ts';
import { accessLine } from './access-line.ts';

/** Maximum length of the lines that wait for the disk, characters. Further lines are dropped. */
const BUFFER_MAX = 4 * 1024 * 1024;
const STDOUT = 1;

const append = promisify(fs.appendFile);
/** Under systemd, standard output is a socket, which cannot be opened by its path. */
const openFile = async (path: string) =>
  path === '/dev/stdout' ? STDOUT : promisify(fs.open)(path, 'a', 0o640);
const closeFile = async (file: number) => (file === STDOUT ? undefined : promisify(fs.close)(file));

type Deps = Pick<World, 'clock' | 'random' | 'log' | 'metrics'>;
type Options = Config['accessLog'] & { readonly file: string };

/** Appends requests to a file. A slow or full disk costs lines, but never delays a response. */
export class AccessLog {
  readonly #options: Options;
  readonly #deps: Deps;
  #file: number;
  #lines: string[] = [];
  #length = 0;
  #isFailing = false;
  #isClosed = false;
  /** The last operation on the file. They run one at a time, and never reject. */
  #queue = Promise.resolve();

  private constructor(options: Options, file: number, deps: Deps) {
    this.#options = options;
    this.#file = file;
    this.#deps = deps;
  }

  /** Throws `CONFIG_INVALID` if the file cannot be opened. */
  static async open(
    { accessLog, dataDir }: Pick<Config, 'accessLog' | 'dataDir'>,
    deps: Deps,
  ): Promise<AccessLog> {
    const { file = join(dataDir, 'access.log') } = accessLog;
    try {
      return new AccessLog({ ...accessLog, file }, await openFile(file), deps);
    } catch (error) {
      throw new PresageError('CONFIG_INVALID', `accessLog.file: ${coded(error).message}`, { file }, error);
    }
  }

  write(request: FinishedRequest): void {
    const { clock, random, metrics } = this.#deps;
    if (this.#isClosed || random.float() >= this.#options.sample) return;
    if (this.#length >= BUFFER_MAX) {
      metrics.count('access_log_dropped_total');
      return;
    }
    const line = accessLine(request, clock.now(), this.#options);
    if (this.#lines.length === 0) this.#queue = this.#queue.then(() => this.#flush());
    this.#lines.push(line);
    this.#length += line.length;
  }

  /** Opens the path again after a rotation. Keeps the previous file if that fails. */
  reopen(): void {
    const { log } = this.#deps;
    this.#queue = this.#queue
      .then(async () => {
        const previous = this.#file;
        this.#file = await openFile(this.#options.file);
        await closeFile(previous);
        log.info('access log reopened');
      })
      .catch((error: Error) => log.error('access log could not be reopened', { reason: error.message }));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#queue;
    await closeFile(this.#file);
  }

  async #flush(): Promise<void> {
    const { log, metrics } = this.#deps;
    const lines = this.#lines;
    this.#lines = [];
    this.#length = 0;
    try {
      await append(this.#file, lines.join(''));
      if (this.#isFailing) log.info('access log is written again');
      this.#isFailing = false;
    } catch (error) {
      metrics.count('access_log_dropped_total', {}, lines.length);
      if (!this.#isFailing) log.error('access log cannot be written', { reason: coded(error).message });
      this.#isFailing = true;
    }
  }
}

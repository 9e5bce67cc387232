import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { elapse } from '../../support/real-time.ts';
import { SEED } from '../../support/seed.ts';

const MAIN = join(import.meta.dirname, '../../../node/presage.ts');

export const STARTED = 'migrating the data directory';
export const RESPONSES_DONE = 'the responses are migrated';
export const FINISHED = 'the data directory is migrated';

/** A daemon that is watched before it is ready. */
export class Starting {
  readonly process: ChildProcess;
  log = '';
  readonly #closed: Promise<unknown>;

  constructor(dataDir: string, flags: readonly string[]) {
    this.process = spawn(process.execPath, [MAIN, 'start', '--data-dir', dataDir, ...flags], {
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    this.process.stderr!.on('data', (chunk) => {
      this.log += chunk;
    });
    this.#closed = once(this.process, 'close');
  }

  /** Waits until `isDue` or until the migration has finished. Throws if the daemon exits. */
  async until(isDue: () => boolean): Promise<void> {
    while (!isDue() && !this.log.includes(FINISHED)) {
      if (this.process.exitCode !== null) throw new Error(`the daemon has exited\n${this.log}`);
      await elapse(2, 'pace');
    }
  }

  async kill(): Promise<void> {
    this.process.kill('SIGKILL');
    await this.#closed;
  }
}

/** Estimates the number of blob files from a sixteenth of the folders. */
function sampledFiles(dataDir: string): number {
  const folders = [...'0123456789abcdef'].map((digit) => join(dataDir, 'blobs', `${digit}0`));
  return folders.reduce((sum, folder) => sum + readdirSync(folder).length, 0);
}

/**
 * Starts the daemon again and again, and kills it: a quarter of the times among the large files, which take about
 * `largeMs`, and then at even steps through the responses. Returns the last message of each killed daemon.
 */
export async function killRepeatedly(
  dataDir: string,
  flags: readonly string[],
  { kills, largeMs }: { kills: number; largeMs: number },
): Promise<string[]> {
  const random = seededRandom(SEED);
  const early = Math.floor(kills / 4);
  const files = sampledFiles(dataDir);
  const messages: string[] = [];
  for (let kill = 0; kill < kills; kill += 1) {
    const daemon = new Starting(dataDir, flags);
    try {
      await daemon.until(() => daemon.log.includes(STARTED));
      if (kill < early) {
        await daemon.until(() => daemon.log.includes('large files') || daemon.log.includes(RESPONSES_DONE));
        await elapse((random.float() * largeMs) / early, 'chance');
      } else {
        const left = 1 - (0.9 * (kill - early + 1)) / (kills - early);
        await daemon.until(() => sampledFiles(dataDir) <= left * files);
        await elapse(random.float() * 30, 'chance');
      }
    } finally {
      await daemon.kill();
    }
    const hasFinished = daemon.log.includes(FINISHED);
    messages.push(hasFinished ? FINISHED : JSON.parse(daemon.log.trim().split('\n').at(-1)!).message);
    if (hasFinished) break;
  }
  return messages;
}

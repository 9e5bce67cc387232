import type { World } from '../../protocol/ports/world.ts';

/** Delay after a run that threw, real ms. */
const RETRY_MS = 60_000;

/** Runs a task again and again, never twice at the same time. Each run returns the delay until the next, real ms. */
export class Recurring {
  readonly #name: string;
  readonly #task: () => Promise<number>;
  readonly #world: Pick<World, 'clock' | 'log'>;
  #running: Promise<void> | undefined;
  #cancelTimer: (() => void) | undefined;
  #isWoken = false;
  #isClosed = false;

  /** The first run starts with `wake`. `name` is the subject of the log line for a run that throws. */
  constructor(name: string, task: () => Promise<number>, world: Pick<World, 'clock' | 'log'>) {
    this.#name = name;
    this.#task = task;
    this.#world = world;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Runs the task soon, or right after the current run. */
  wake(): void {
    if (this.#running) this.#isWoken = true;
    else this.#schedule(0);
  }

  /** Resolves when the current run has ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer?.();
    if (this.#isClosed) return;
    this.#cancelTimer = this.#world.clock.after(delayMs, () => {
      this.#isWoken = false;
      // A turn later, so that `#running` is set if the task wakes itself.
      this.#running = Promise.resolve().then(() => this.#run());
    });
  }

  async #run(): Promise<void> {
    const delayMs = await this.#task().catch((error: unknown) => {
      this.#world.log.error(`${this.#name} failed`, { error });
      return RETRY_MS;
    });
    this.#running = undefined;
    this.#schedule(this.#isWoken ? 0 : Math.max(0, delayMs));
  }
}

import { META } from '../../actors/services/storage/meta.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import { untilTick } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';

/** Interval of the readings, and the difference between wall clock and monotonic clock that counts as a step, ms. */
const READ_MS = 1_000;
/** Interval at which the reading is saved, ms. */
const SAVE_MS = 60_000;
const KEYS = { last: 'clock/last', highest: 'clock/highest' };

/**
 * Notices when the wall clock steps, and when it was set back between two runs. `protocol/core/clock-steps.ts` has the
 * rules for what follows.
 */
export class ClockWatch {
  readonly #meta: Table<number>;
  readonly #world: Pick<World, 'clock' | 'log'>;
  #last: { readonly wall: number; readonly monotonic: number };
  /** The highest time from which the clock has been set back. */
  #highest = 0;
  #savedAt = Number.NEGATIVE_INFINITY;
  #stepped: (stepMs: number) => void = () => undefined;
  #cancel: (() => void) | undefined;

  private constructor(meta: Table<number>, world: Pick<World, 'clock' | 'log'>) {
    this.#meta = meta;
    this.#world = world;
    this.#last = { wall: world.clock.now(), monotonic: world.clock.monotonic() };
  }

  static async open(database: Database, world: Pick<World, 'clock' | 'log'>): Promise<ClockWatch> {
    const watch = new ClockWatch(database.table(META), world);
    const last = (await watch.#meta.get(KEYS.last)) ?? 0;
    watch.#highest = (await watch.#meta.get(KEYS.highest)) ?? 0;
    // The last run may have gone on until its next reading would have been saved.
    if (last > watch.#last.wall) watch.#last = { ...watch.#last, wall: last + SAVE_MS };
    return watch;
  }

  /** A time after which nothing is dated, Unix ms. It is now, unless the clock has been set back. */
  get latest(): number {
    const now = this.#world.clock.now();
    const expected = this.#expected();
    return Math.max(now, this.#highest, expected > now + READ_MS ? expected : 0);
  }

  /** Calls `stepped` with the size of each step, which is negative if the clock has been set back. */
  start(stepped: (stepMs: number) => void): void {
    this.#stepped = stepped;
    this.#read();
  }

  /** Notes that no stored response is dated after `time`. */
  lowerTo(time: number): void {
    this.#highest = Math.min(this.#highest, Math.ceil(time));
  }

  stop(): void {
    this.#cancel?.();
  }

  #expected(): number {
    return Math.ceil(this.#last.wall + this.#world.clock.monotonic() - this.#last.monotonic);
  }

  #read(): void {
    const { clock, log } = this.#world;
    const expected = this.#expected();
    this.#last = { wall: Math.floor(clock.now()), monotonic: clock.monotonic() };
    const stepMs = this.#last.wall - expected;
    const hasStepped = Math.abs(stepMs) > READ_MS;
    if (hasStepped) {
      if (stepMs < 0) this.#highest = Math.max(this.#highest, expected);
      log.warn('the clock of this machine has stepped', { seconds: Math.round(stepMs / 1_000) });
      this.#stepped(stepMs);
    }
    if (hasStepped || this.#last.monotonic >= this.#savedAt + SAVE_MS) this.#save();
    this.#cancel = clock.after(untilTick(clock, READ_MS), () => this.#read());
  }

  /** A failure is ignored, because the next reading is saved again. */
  #save(): void {
    this.#savedAt = this.#last.monotonic;
    this.#meta
      .batch([
        { type: 'put', key: KEYS.last, value: this.#last.wall },
        { type: 'put', key: KEYS.highest, value: this.#highest },
      ])
      .catch(() => undefined);
  }
}

import type { Key16 } from '../../../protocol/core/ids.ts';
import { type Scheme, schemesOf } from '../../../protocol/demand/announcement.ts';

interface Start {
  readonly key16: Key16;
  readonly start: number;
  readonly schemes?: readonly Scheme[] | undefined;
}

/** A file is kept fresh for so many of its lifetimes before and after its start. That bounds the requests to the origin. */
const LIFETIMES = 60;

/** When the announced demand for files begins, demand ms. It has only the announcements that are in effect. */
export class AnnouncedTimes {
  #starts: ReadonlyMap<Key16, readonly Start[]> = new Map();

  replace(files: readonly Start[]): void {
    this.#starts = Map.groupBy(files, ({ key16 }) => key16);
  }

  schemesOf(key16: Key16): Scheme[] {
    return schemesOf(this.#starts.get(key16) ?? []);
  }

  /** Whether a response with this lifetime must be fresh now. */
  isNear(key16: Key16, lifetimeMs: number, now: number): boolean {
    return (
      this.#starts.get(key16)?.some(({ start }) => Math.abs(start - now) < LIFETIMES * lifetimeMs) ?? false
    );
  }
}

import type { Random } from '../../../../protocol/core/ports/random.ts';
import type { DemoFile } from './content.ts';

/** One request of a client, in demand time. */
export interface LoadRequest {
  /** Unix ms of demand time. */
  readonly at: number;
  /** Position in `PLACES`. */
  readonly region: number;
  /** Number of the client within its region. */
  readonly client: number;
  readonly path: string;
}

/** The requests of the clients and the files of the origin. */
export interface Load {
  readonly name: 'zipf' | 'null' | 'log';
  /** One sentence for the report. */
  readonly description: string;
  /** Demand time (Unix ms) at which it begins and ends. */
  readonly start: number;
  readonly end: number;
  /** In order of `at`. */
  readonly requests: readonly LoadRequest[];
  /** Requests of earlier days, oldest first, which the PoPs import like an old access log. */
  readonly past?: readonly LoadRequest[];
  readonly files: ReadonlyMap<string, DemoFile>;
  /** Number of skipped log lines, by reason. Empty for generated loads. */
  readonly skipped: Readonly<Record<string, number>>;
  /** Lines that explain the load while it plays, in order of their demand time. */
  readonly scenes: readonly { readonly at: number; readonly text: string }[];
}

/** Host name of the demo's site. */
export const DEMO_HOST = 'www.demo.test';

/** Returns the item at `index`. Throws a `RangeError` if there is none. */
export function itemAt<T>(items: ArrayLike<T>, index: number): T {
  const item = items[index];
  if (item === undefined) throw new RangeError(`no item at index ${index} of ${items.length}`);
  return item;
}

/** Standard normal deviate (Box and Muller 1958). */
function normal(random: Random): number {
  return Math.sqrt(-2 * Math.log(1 - random.float())) * Math.cos(2 * Math.PI * random.float());
}

/** Object size in whole bytes: log-normal about `median`, between 64 bytes and `cap`. */
export function objectSize(random: Random, median: number, sigma: number, cap: number): number {
  return Math.round(Math.min(cap, Math.max(64, median * Math.exp(sigma * normal(random)))));
}

/** Exponential deviate with the given mean. */
export const exponential = (random: Random, mean: number): number => -mean * Math.log(1 - random.float());

/** Random integer from 0 to `limit` − 1. */
export const below = (random: Random, limit: number): number => Math.floor(random.float() * limit);

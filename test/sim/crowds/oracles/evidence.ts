import { dirname } from 'node:path/posix';
import type { Exceptions } from '../../exceptions.ts';
import type { Target } from '../editions.ts';
import { type Event, type Exchange, type Fetch, type History, overlap, type Period } from '../history.ts';
import { type Action, type File, MIB, PAGES, type Setup, type Shortage } from '../plot.ts';

// The oracles know only the plot, and what clients and origins have seen. They import nothing of the product. Those in this
// folder compare with the origin without a cache, and only `test/sim/exceptions.ts` excuses a difference. `budgets/` has the
// bounds for cost and waiting, which may be tuned.

const PRESET_LIFETIMES_MS = { static: 3_600_000, wordpress: 600_000 };

export interface Violation {
  readonly oracle: 'bytes' | 'cost' | 'refusals' | 'waiting' | 'rest';
  /** The same for all violations of its kind. */
  readonly what: string;
  readonly detail: string;
  /** The URL whose history shows it. */
  readonly path?: string;
  readonly exchange?: Exchange;
}

export type Finding = Omit<Violation, 'oracle'>;

export const about = (exchange: Exchange, what: string, detail = ''): Finding => ({
  what,
  detail,
  path: exchange.path,
  exchange,
});

/** A history with the lookups that several oracles need. */
export class Evidence {
  readonly history: History;
  readonly setup: Setup;
  readonly exceptions: Exceptions;
  readonly exchanges: ReadonlyMap<string, readonly Exchange[]>;
  readonly #fetches: ReadonlyMap<string, readonly Fetch[]>;

  constructor(history: History, exceptions: Exceptions) {
    this.exceptions = exceptions;
    this.history = history;
    this.setup = history.plot.setup;
    this.exchanges = Map.groupBy(history.exchanges, ({ path }) => path);
    this.#fetches = Map.groupBy(history.fetches, ({ path }) => path);
  }

  /** Whether the files of a plot may not fit into a store. */
  get mayEvict(): boolean {
    return (this.setup.budgetBytes ?? Number.POSITIVE_INFINITY) < 1_024 * MIB;
  }

  exchangesOf({ path }: Target): readonly Exchange[] {
    return this.exchanges.get(path) ?? [];
  }

  fetchesOf({ path }: Target): readonly Fetch[] {
    return this.#fetches.get(path) ?? [];
  }

  /** Returns the events of some types that overlap a period, if they last `lingerMs` longer. */
  during(period: Period, types: readonly Action['type'][], lingerMs = 0): Event[] {
    return this.history.events.filter(
      (event) => types.includes(event.action.type) && overlap(event, period, lingerMs),
    );
  }

  /** Whether an event changes a URL. A write to a directory changes all that are in it, and a move all of the site. */
  concerns({ action, path: own }: Event, path: string): boolean {
    if (own === undefined) return true;
    return action.type === 'write' && action.isOfDirectory ? dirname(own) === dirname(path) : own === path;
  }

  /** Whether a request is for the origin beside a folder, which the troubles of the folder's origin must not affect. */
  isAtMain({ visit }: Exchange): boolean {
    return this.setup.hasFolder === true && visit.file === PAGES;
  }

  /** Whether a request meets an outage for which no spare stands in. A silent origin can use up its time. */
  hasNoOrigin(exchange: Exchange, lingerMs = 0): boolean {
    if (this.isAtMain(exchange)) return false;
    return this.during(exchange, ['outage'], lingerMs).some(
      ({ action }) => this.setup.second !== 'spare' || (action.type === 'outage' && action.how === 'silent'),
    );
  }

  /** Whether any PoP lacks one of these things during a period. A PoP takes up to a second to notice the end. */
  lacks(period: Period, ...things: Shortage[]): boolean {
    return this.during(period, ['shortage'], 1_000).some(
      ({ action }) => action.type === 'shortage' && things.includes(action.of),
    );
  }

  /** Returns how long a response is fresh, ms, or `undefined` if it may not be stored. */
  lifetimeMsOf({ lifetime }: File): number | undefined {
    const { lifetime: ofRule, preset } = this.setup.site;
    if (lifetime === 'unstated') return ofRule ? 3_600_000 : preset && PRESET_LIFETIMES_MS[preset];
    return lifetime === 'no-store' ? undefined : 1_000 * lifetime;
  }

  /** Whether a request has nothing that could change its response. */
  isAnonymous({ visit: { person, extra } }: Exchange): boolean {
    return (
      person === 'guest' &&
      (!extra || (extra === 'x-device' && this.setup.site.harmlessHeaders !== undefined))
    );
  }

  /** Whether a broken response with the file can be continued. */
  isResumable({ validator, hasRanges, isChunked }: File): boolean {
    return ['strong', 'kept', 'date'].includes(validator) && hasRanges && !isChunked;
  }

  /** Whether a file meets the conditions of `docs/reference/caching.md` for slices, however it is requested. */
  isSliced(file: File): boolean {
    const isShared = this.lifetimeMsOf(file) !== undefined && file.audience !== 'varied';
    return file.size > 8 * MIB && this.isResumable(file) && isShared;
  }
}

export const ALWAYS: Period = { start: Number.NEGATIVE_INFINITY, end: Number.POSITIVE_INFINITY };

export const sum = <T>(list: readonly T[], of: (entry: T) => number): number =>
  list.reduce((total, entry) => total + of(entry), 0);

export const inMib = (bytes: number): string => `${(bytes / MIB).toFixed(1)} MiB`;
export const inSeconds = (ms: number): string => `${(ms / 1_000).toFixed(2)} s`;

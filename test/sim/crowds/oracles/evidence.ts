import type { Target } from '../editions.ts';
import { type Event, type Exchange, type Fetch, type History, overlap, type Period } from '../history.ts';
import { type Action, type File, MIB, type Setup, type Shortage } from '../plot.ts';

// The oracles know only the manual, the plot, and what clients and origins have seen. They import nothing of the product.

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
  readonly exchanges: ReadonlyMap<string, readonly Exchange[]>;
  readonly #fetches: ReadonlyMap<string, readonly Fetch[]>;

  constructor(history: History) {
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

  /** Whether a request meets an outage for which no spare stands in. A silent origin can use up its time. */
  hasNoOrigin(period: Period, lingerMs = 0): boolean {
    return this.during(period, ['outage'], lingerMs).some(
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
    if (lifetime === 'unstated') return this.setup.site.lifetime && 3_600_000;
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

import { HOUR, MINUTE } from './format.ts';

interface Display {
  /** The daemon's clock minus the browser's, ms. */
  clockOffsetMs: number;
  exactTimes: boolean;
  /** Time that the charts of traffic cover, ms. */
  spanMs: number;
  /** The same for the charts of sites. */
  siteSpanMs: number;
  /** The same for the rankings of URLs. */
  topSpanMs: number;
  siteFilter: string;
  /** The moment that the reader has selected in the charts, Unix ms. It stays the same when new data arrive. */
  cursor: number | undefined;
}

/** Settings that all views share. */
export const display: Display = {
  clockOffsetMs: 0,
  exactTimes: false,
  spanMs: 6 * HOUR,
  siteSpanMs: 15 * MINUTE,
  topSpanMs: 5 * MINUTE,
  siteFilter: '',
  cursor: undefined,
};

/** Returns the time on the daemon's clock, Unix ms. */
export const now = (): number => Date.now() + display.clockOffsetMs;

import { memoized } from '../../../protocol/core/memoized.ts';

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const IMF = /^[a-z]{3}, (?<day>\d{2}) (?<month>[a-z]{3}) (?<year>\d{4}) (?<time>\d{2}:\d{2}:\d{2}) gmt$/i;
const RFC850 =
  /^[a-z]{6,9}, (?<day>\d{2})-(?<month>[a-z]{3})-(?<year>\d{2}) (?<time>\d{2}:\d{2}:\d{2}) gmt$/i;
const ASCTIME = /^[a-z]{3} (?<month>[a-z]{3}) (?<day>[ \d]\d) (?<time>\d{2}:\d{2}:\d{2}) (?<year>\d{4})$/i;

/**
 * Parses an HTTP date (RFC 9110 §5.6.7) in any of its three formats, ignoring case. Returns Unix ms, or `undefined` if
 * the date is invalid. `now` (Unix ms) determines the century of a two-digit year.
 */
export function parseDate(text: string, now: number): number | undefined {
  return fixedDateOf(text) ?? anyDateOf(text, now);
}

/** The usual format does not depend on the current time. */
const fixedDateOf = memoized((text) => (IMF.test(text) ? anyDateOf(text, 0) : undefined));

function anyDateOf(text: string, now: number): number | undefined {
  const { year, month, day, time } =
    (IMF.exec(text) ?? RFC850.exec(text) ?? ASCTIME.exec(text))?.groups ?? {};
  if (!year || !month || !time) return undefined;
  const monthIndex = MONTHS.indexOf(month.toLowerCase());
  const hour = Number(time.slice(0, 2));
  const minute = Number(time.slice(3, 5));
  const second = Number(time.slice(6));
  if (monthIndex < 0 || hour > 23 || minute > 59 || second > 60) return undefined;
  const date = new Date(0);
  date.setUTCFullYear(
    year.length === 2 ? fullYear(Number(year), now) : Number(year),
    monthIndex,
    Number(day),
  );
  return date.getUTCMonth() === monthIndex ? date.setUTCHours(hour, minute, second) : undefined;
}

/** Places a two-digit year in this century, or in the previous one if it would be more than 50 years ahead. */
function fullYear(twoDigits: number, now: number): number {
  const thisYear = new Date(now).getUTCFullYear();
  const year = thisYear - (thisYear % 100) + twoDigits;
  return year > thisYear + 50 ? year - 100 : year;
}

/** Formats Unix ms as IMF-fixdate. */
export const formatDate = (ms: number): string => new Date(ms).toUTCString();

/** Returns the delay that a value of Retry-After asks for, ms, or 0 (RFC 9110 §10.2.3). `now` is Unix ms. */
export const retryDelayMs = (value: string | undefined, now: number): number =>
  /^\d+$/.test(value ?? '') ? 1000 * Number(value) : (parseDate(value ?? '', now) ?? now) - now;

const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec'];

const CLOCK = /([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d|60)(?:[.,](\d+))?)?/.source;
const ZONE = /(?: ?(?:Z|UTC|GMT|([+-])([01]\d)(?::?([0-5]\d))?))?/.source;
/** `17/May/2015:10:05:03 +0200` and `Sun, 17 May 2015 10:05:03 GMT`. */
const DAY_FIRST = new RegExp(`^\\[?(?:\\w{3}, )?(\\d\\d?)[/ ](\\w{3})[/ ](\\d{4})[: ]${CLOCK}${ZONE}\\]?$`);
/** `2015-05-17T10:05:03.1+02:00`, also with slashes or a blank. */
const YEAR_FIRST = new RegExp(`^(\\d{4})[-/](\\d\\d)[-/](\\d\\d)(?:[T ]${CLOCK}${ZONE})?$`, 'i');

/**
 * Converts a time to Unix ms. Reads the common log format, ISO 8601, and Unix time in s, ms, µs or ns. A time without a
 * zone is UTC. Returns `NaN` for other text and for dates that do not exist, both of which `Date.parse` would guess at.
 */
export function parseTime(text: string): number {
  const dayFirst = DAY_FIRST.exec(text);
  const match = dayFirst ?? YEAR_FIRST.exec(text);
  if (!match) return /^\d+(\.\d+)?$/.test(text) ? unixTime(Number(text)) : Number.NaN;
  const part = (group: number) => Number(match[group] ?? 0);
  const month = dayFirst ? MONTHS.indexOf(match[2] ?? '') : part(2) - 1;
  const date = new Date(0);
  date.setUTCFullYear(part(dayFirst ? 3 : 1), month, part(dayFirst ? 1 : 3));
  if (date.getUTCMonth() !== month) return Number.NaN;
  const offset = (match[8] === '-' ? -1 : 1) * (60 * part(9) + part(10));
  const fraction = match[7] ? Number(`0.${match[7]}`) : 0;
  return date.getTime() + 1000 * (3600 * part(4) + 60 * (part(5) - offset) + part(6) + fraction);
}

/** The magnitude shows the unit for all times from 1971 to 2286. */
function unixTime(value: number): number {
  if (value < 1e10) return value * 1000;
  if (value < 1e13) return value;
  return value / (value < 1e16 ? 1e3 : 1e6);
}

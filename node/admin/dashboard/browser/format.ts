export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;
const YEAR = 365 * DAY;

const numberFormat = (options: Intl.NumberFormatOptions) => new Intl.NumberFormat('en', options).format;
const whole = numberFormat({ maximumFractionDigits: 0 });
const tenths = numberFormat({ maximumFractionDigits: 1 });
const firstDigit = numberFormat({ maximumSignificantDigits: 1 });
const twoDigits = numberFormat({ maximumSignificantDigits: 2 });
const abbreviated = numberFormat({ notation: 'compact' });
/** Two digits, which is all that an estimate deserves. */
export const estimate = (value: number): string =>
  value > 0 && value < 0.01 ? 'under 0.01' : twoDigits(value);
/** For axes, such as `20K`. */
export const compact = (value: number): string => abbreviated(value).replace('B', 'G');
/** Never rounds a small value to 0, which would contradict its chart. */
export const number = (value: number): string =>
  value > 0 && value < 0.001
    ? 'under 0.001'
    : (value < 0.1 ? firstDigit : value < 10 ? tenths : whole)(value);

/** Keeps a number and its unit on one line. */
export const withUnit = (value: string, unit: string): string => `${value}\u00a0${unit}`;
export const percent = (share: number, digits = 0): string => withUnit((100 * share).toFixed(digits), '%');
export const counted = (count: number, noun: string): string =>
  `${whole(count)} ${noun}${count === 1 ? '' : 's'}`;
export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export function size(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return withUnit(number(bytes / 1024 ** power), `${['', 'Ki', 'Mi', 'Gi', 'Ti'][power]}B`);
}

export function bitRate(bits: number): string {
  const power = Math.min(3, Math.floor(Math.log10(Math.max(1, bits)) / 3));
  return withUnit(number(bits / 1000 ** power), `${['', 'k', 'M', 'G'][power]}bit/s`);
}

export function duration(ms: number): string {
  if (ms < SECOND) return withUnit(number(ms), 'ms');
  if (ms < MINUTE) return withUnit(whole(ms / SECOND), 's');
  if (ms < 90 * MINUTE) return withUnit(whole(ms / MINUTE), 'min');
  if (ms < 36 * HOUR) return withUnit(whole(ms / HOUR), 'h');
  if (ms < 2 * YEAR) return withUnit(whole(ms / DAY), 'days');
  return withUnit(ms < 100 * YEAR ? whole(ms / YEAR) : 'over 100', 'years');
}

export function relative(at: number, now: number): string {
  if (Math.abs(at - now) < SECOND) return 'just now';
  return at < now ? `${duration(now - at)} ago` : `in ${duration(at - now)}`;
}

const dateFormat = (options: Intl.DateTimeFormatOptions) =>
  new Intl.DateTimeFormat('en', { hourCycle: 'h23', ...options }).format;
export const weekday = dateFormat({ weekday: 'short' });
export const clock = dateFormat({ timeStyle: 'short' });
export const dateAndTime = dateFormat({ dateStyle: 'medium', timeStyle: 'medium' });
const clockWithSeconds = dateFormat({ timeStyle: 'medium' });

/** Omits the date if it is today. */
export const exact = (at: number, now: number): string =>
  new Date(at).toDateString() === new Date(now).toDateString() ? clockWithSeconds(at) : dateAndTime(at);

/** Lists at most three names. */
export const listed = (list: readonly string[]): string =>
  list.slice(0, 3).join(', ') + (list.length > 3 ? ` and ${list.length - 3} more` : '');

export const names = (list: readonly { readonly name: string }[]): string =>
  listed(list.map(({ name }) => name));

import { count, type DemandRequest, type HorizonForecast, integral, type Ring } from './history.ts';

// A *habit* is demand that has returned at the same hour of the day or of the week. The models look mostly at the last days,
// so one holiday or weekend makes them forget a peak, and they need weeks to learn a weekly one. But a missed peak costs more
// than a spare copy. So a forecast is never below half of the habit, and never promises what has not happened for a week.
//
// A report has had 200 requests at nine o'clock on twelve days, and none yesterday. Its habit is 200 × 6/7. That falls with
// each missed day, and is 0 after seven. A weekly habit is 0 after two missed weeks.

/** Days and weeks: how often a level must have been reached among how many, and the number that decide on its chance. */
const DAILY = { times: 3, among: 14, recent: 7 };
const WEEKLY = { times: 2, among: 3, recent: 2 };
/** Other days of three weeks that may reach a weekly peak, in its hour or beside it. With more, it is the edge of a daily one. */
const OTHER_DAYS_MAX = 1;
const DAYS = 7 * WEEKLY.among;
/** Share of a habit below which a forecast has forgotten it. */
const FLOOR = 1 / 2;

const nthLargest = (counts: readonly number[], nth: number): number =>
  counts.toSorted((a, b) => b - a)[nth - 1] ?? 0;

/** Returns the level that has recurred among counts, newest first, times the share of the recent ones that had half of it. */
function recurring(counts: readonly number[], { times, among, recent }: typeof DAILY): number {
  const level = nthLargest(counts.slice(0, among), times);
  const last = counts.slice(0, recent);
  return level && (level * last.filter((one) => one >= level / 2).length) / last.length;
}

/** Returns the habit of the hour at an index beyond a ring, and whether that hour has had a request on the last seven days. */
function habitAt({ values }: Ring, index: number): { readonly requests: number; readonly isAlive: boolean } {
  const [days, weeks, others]: [number[], number[], number[]] = [[], [], []];
  for (let day = 1; day <= DAYS && index - 24 * day >= 0; day++) {
    const at = index - 24 * day;
    const value = values[at];
    if (value === undefined) continue;
    days.push(count(value));
    if (day % 7 === 0) weeks.push(count(value));
    else others.push(Math.max(count(values[at - 1] ?? 0), count(value), count(values[at + 1] ?? 0)));
  }
  const isWeekly = nthLargest(others, OTHER_DAYS_MAX + 1) < nthLargest(weeks, WEEKLY.times) / 2;
  return {
    requests: Math.max(recurring(days, DAILY), isWeekly ? recurring(weeks, WEEKLY) : 0),
    isAlive: days.slice(0, DAILY.recent).some((one) => one > 0),
  };
}

/** Keeps a forecast within what the hourly counts show of habits. */
export function withHabit(
  forecast: HorizonForecast,
  hours: Ring,
  { now, windowMs, horizonMs }: DemandRequest,
): HorizonForecast {
  if (hours.values.length < 24 * (DAILY.times - 1)) return forecast;
  const { start, stepMs } = hours;
  const first = Math.floor((now - start) / stepMs);
  const length = Math.ceil((now + horizonMs - start) / stepMs) - first;
  const habits = Array.from({ length }, (_, hour) => habitAt(hours, first + hour));
  const curve = { start: start + first * stepMs, stepMs, values: habits.map(({ requests }) => requests) };
  const mean = integral(curve, now, now + horizonMs);
  const isOutdated = forecast.class === 'seasonal' && !habits.some(({ isAlive }) => isAlive);
  if (!isOutdated && forecast.mean >= FLOOR * mean) return forecast;
  const next = integral(curve, now, now + windowMs);
  return { model: 'habit', class: 'seasonal', next: FLOOR * next, mean: FLOOR * mean, relativeVariance: 1 };
}

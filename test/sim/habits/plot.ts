import { SeededDraws } from '../world/random.ts';

// The world `habits`: a cluster lives through four weeks. Files have daily or weekly peaks in one region each, which the PoPs
// learn from requests, while ordinary life goes on. Times are demand ms since the first midnight.

export const MINUTE = 60_000;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;
/** One more than four weeks, so that a weekly audience can leave after two peaks, and be missed twice. */
export const DAYS = 29;
const KIB = 1024;
const MIB = 1024 * KIB;

export interface Habit {
  readonly path: string;
  readonly size: number;
  readonly lifetimeS: number;
  /** Index of the region, and of its first PoP. */
  readonly region: number;
  readonly rhythm: 'daily' | 'weekdays' | 'weekly';
  readonly changesNightly: boolean;
  /** Whether it has a lifetime of five minutes or more, and a mean of one request an hour. */
  readonly isPromised: boolean;
  /** The times of the requests of each peak. */
  readonly peaks: readonly (readonly number[])[];
  /** The time from which nothing may be fetched, if its audience leaves. */
  readonly givenUpAt: number | undefined;
}

export type Incident = { readonly at: number } & (
  | { readonly kind: 'restart' | 'crash' | 'lost disk'; readonly pop: number }
  | { readonly kind: 'upgrade' }
  | { readonly kind: 'holiday'; readonly days: number }
  | { readonly kind: 'crawler'; readonly region: number; readonly urls: number }
  /** All files change, and are purged by their prefix or one by one. */
  | { readonly kind: 'deploy'; readonly by: 'prefix' | 'url'; readonly isSoft: boolean }
  /** One request, or one every ten minutes for days. */
  | { readonly kind: 'early visitor' | 'monitor'; readonly habit: number; readonly region: number }
);

export interface Plot {
  readonly seed: number;
  /** The number of days that are played. */
  readonly days: number;
  /** The fifth PoP is in the region of the first. One of the two then lacks storage or bandwidth. */
  readonly weak: { readonly pop: number; readonly lacks: 'storage' | 'bandwidth' } | undefined;
  /** Whether the stores are small, and clients keep filling them with files that nobody wants again. */
  readonly hasFullStores: boolean;
  readonly habits: readonly Habit[];
  readonly incidents: readonly Incident[];
}

export const REGION_COUNT = 4;
export const popsOf = ({ weak }: Pick<Plot, 'weak'>): number => REGION_COUNT + Number(weak !== undefined);

/** The kinds of files of every plot. */
const CAST: readonly Partial<Pick<Habit, 'size' | 'rhythm' | 'lifetimeS' | 'changesNightly'> & Traits>[] = [
  { size: 9 * MIB + KIB, changesNightly: true },
  { size: 9 * MIB + KIB, changesNightly: false },
  { size: 2 * MIB },
  { lifetimeS: 300 },
  {},
  {},
  { rhythm: 'weekdays' },
  { rhythm: 'weekdays' },
  { rhythm: 'weekly' },
  { rhythm: 'weekly' },
  { leaves: true },
  { rhythm: 'weekly', leaves: true },
  { lifetimeS: 120 },
  { isRare: true },
];

interface Traits {
  readonly leaves: true;
  readonly isRare: true;
}

function drawHabit(draws: SeededDraws, index: number, holidays: ReadonlySet<number>): Habit {
  const {
    size = draws.pick([2 * KIB, 40 * KIB, 300 * KIB]),
    rhythm = 'daily',
    lifetimeS = draws.pick([600, 3_600, 3_600, 86_400, 7 * 86_400]),
    changesNightly = lifetimeS <= 3_600 && draws.chance(0.4),
    leaves,
    isRare,
  } = CAST[index]!;
  const isWeekly = rhythm === 'weekly';
  const weekday = leaves ? 0 : draws.between(0, 7);
  const lastDay = leaves ? (isWeekly ? 7 : draws.between(8, 14)) : DAYS;
  const start = draws.between(4 * HOUR, 21 * HOUR);
  const requests = isRare ? 6 : isWeekly ? 220 : rhythm === 'weekdays' ? 50 : 36;
  const peaks = Array.from({ length: DAYS }, (_, day) => day)
    .filter((day) => day <= lastDay && !holidays.has(day))
    .filter((day) => (isWeekly ? day % 7 === weekday : rhythm === 'daily' || (day + weekday) % 7 < 5))
    .map((day) => {
      const from = day * DAY + start + draws.between(-10 * MINUTE, 10 * MINUTE);
      const length = Math.round(requests * (0.8 + 0.4 * draws.random.float()));
      return Array.from({ length }, () => from + draws.between(0, HOUR)).sort((a, b) => a - b);
    });
  return {
    path: `/files/${index}/file.bin`,
    size,
    lifetimeS,
    region: draws.between(0, REGION_COUNT),
    rhythm,
    changesNightly,
    isPromised: lifetimeS >= 300 && !isRare,
    peaks,
    givenUpAt: leaves && lastDay * DAY + start + (isWeekly ? 14 : 7) * DAY + 3 * HOUR,
  };
}

export function drawPlot(seed: number): Plot {
  const draws = new SeededDraws(seed);
  const weak = draws.chance(0.4)
    ? { pop: draws.pick([0, REGION_COUNT]), lacks: draws.pick(['storage', 'bandwidth'] as const) }
    : undefined;
  const at = () => draws.between(4 * DAY, (DAYS - 2) * DAY);
  const pop = () => draws.between(0, popsOf({ weak }));
  const some = <T>(most: number, draw: () => T) => Array.from({ length: draws.between(0, most + 1) }, draw);
  const holidays = some(2, () => ({
    kind: 'holiday' as const,
    at: DAY * draws.between(5, DAYS - 3),
    days: draws.pick([1, 1, 2]),
  }));
  const free = new Set(holidays.flatMap(({ at, days }) => [at / DAY, at / DAY + days - 1]));
  const habits = CAST.map((_, index) => drawHabit(draws, index, free));
  const staying = [...habits.keys()].filter((index) => habits[index]!.givenUpAt === undefined);
  const early = (): Incident => {
    const habit = draws.pick(staying);
    const { peaks, region } = habits[habit]!;
    return {
      kind: 'early visitor',
      habit,
      region,
      at: draws.pick(peaks)[0]! - draws.between(10, 120) * MINUTE,
    };
  };
  const incidents: Incident[] = [
    ...holidays,
    ...some(4, () => ({ kind: draws.pick(['restart', 'crash'] as const), at: at(), pop: pop() })),
    ...some(2, () => ({ kind: 'upgrade' as const, at: at() })),
    ...some(1, () => ({ kind: 'lost disk' as const, at: at(), pop: pop() })),
    ...some(1, () => ({
      kind: 'crawler' as const,
      at: at(),
      region: draws.between(0, REGION_COUNT),
      urls: draws.pick([5_000, 14_000]),
    })),
    ...some(4, () => ({
      kind: 'deploy' as const,
      at: at(),
      by: draws.pick(['prefix', 'url'] as const),
      isSoft: draws.chance(0.4),
    })),
    ...some(2, () => ({
      kind: 'monitor' as const,
      at: at(),
      habit: draws.pick(staying.filter((index) => habits[index]!.size < MIB)),
      region: draws.between(0, REGION_COUNT),
    })),
    ...Array.from({ length: 12 }, early),
  ];
  return { seed, days: DAYS, weak, hasFullStores: draws.chance(0.4), habits, incidents };
}

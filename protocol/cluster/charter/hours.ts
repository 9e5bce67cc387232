import { attempt } from '../../core/attempt.ts';
import type { RegionId } from '../../core/ids.ts';

export const DAY_MINUTES = 24 * 60;

/** The off-peak hours of a region, and the replication bandwidth of each of its PoPs. */
export interface RegionHours {
  readonly region: RegionId;
  /** IANA name, such as `Europe/Berlin`. */
  readonly timeZone: string;
  /** Daily windows, minutes after local midnight. `to` is exclusive; if it is less than `from`, it is on the next day. */
  readonly offPeak: readonly (readonly [from: number, to: number])[];
  /** Bandwidth for replication, bytes per second. With null, only the PoP's own limit applies. */
  readonly peakBudget: number | null;
  readonly offPeakBudget: number | null;
}

/** The conditions for replication at one time. */
export interface Tariff {
  readonly isOffPeak: boolean;
  /** Bandwidth for replication, bytes per second; may be infinite. */
  readonly budget: number;
}

/** Returns the tariff of a region at `now`, Unix ms. A region without hours has no off-peak window and no budget. */
export function tariffAt(all: readonly RegionHours[], region: RegionId, now: number): Tariff {
  const hours = all.find((one) => one.region === region);
  if (!hours) return { isOffPeak: false, budget: Number.POSITIVE_INFINITY };
  const minute = localMinute(hours.timeZone, now);
  const isOffPeak = hours.offPeak.some(([from, to]) =>
    from <= to ? from <= minute && minute < to : from <= minute || minute < to,
  );
  return {
    isOffPeak,
    budget: (isOffPeak ? hours.offPeakBudget : hours.peakBudget) ?? Number.POSITIVE_INFINITY,
  };
}

export const isTimeZone = (name: string): boolean => attempt(() => localMinute(name, 0)) !== undefined;

/** Converts `HH:MM` to minutes after midnight. */
export const minuteOf = (time: string): number => 60 * Number(time.slice(0, 2)) + Number(time.slice(3));

const localMinute = (timeZone: string, now: number): number =>
  minuteOf(new Intl.DateTimeFormat('en-GB', { timeZone, timeStyle: 'short' }).format(now));

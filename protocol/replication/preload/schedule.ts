import { type RegionHours, tariffAt } from '../../cluster/charter/hours.ts';
import type { RegionId } from '../../core/ids.ts';
import { DAY_MS } from './preload.ts';

/** Shortest lifetime that a preload keeps fresh, and the lifetime that each of its files adds to that, ms. */
const LIFETIME_MIN_MS = 4_000;
const LIFETIME_PER_FILE_MS = 100;
/** Resolution of an estimate, ms. Windows of the charter seldom start in between. */
const STEP_MS = 15 * 60_000;

/** When a stored response is revalidated, demand ms. */
export interface PreloadRenewal {
  /** From then on, any check renews it. Files that arrived together are thus renewed together. */
  readonly from: number;
  /** By then, it must be checked. */
  readonly by: number;
}

/**
 * Returns when a response that is fresh from `receivedAt` to `expiresAt` is renewed. Returns undefined if that time is so
 * short that a preload of this many files would cost the origin more than 20 requests per second.
 */
export function renewalOf(receivedAt: number, expiresAt: number, files: number): PreloadRenewal | undefined {
  const freshMs = expiresAt - receivedAt;
  if (freshMs < Math.max(LIFETIME_MIN_MS, files * LIFETIME_PER_FILE_MS)) return undefined;
  return { from: expiresAt - 0.5 * freshMs, by: expiresAt - 0.4 * freshMs };
}

/** Returns how long a PoP needs for `bytes` with its own limit and the budgets of its region, ms. */
export function copyingMs(
  bytes: number,
  pop: { readonly region: RegionId; readonly bytesPerSecond: number },
  hours: readonly RegionHours[],
  now: number,
): number {
  const rates = Array.from({ length: DAY_MS / STEP_MS }, (_, step) => {
    const { budget } = tariffAt(hours, pop.region, now + step * STEP_MS);
    return Math.max(1, Math.min(pop.bytesPerSecond, budget)) / 1000;
  });
  const perDay = rates.reduce((sum, rate) => sum + rate * STEP_MS, 0);
  let ms = Math.floor(bytes / perDay) * DAY_MS;
  let left = bytes % perDay;
  for (const rate of rates) {
    const spent = Math.min(STEP_MS, left / rate);
    ms += spent;
    left -= spent * rate;
  }
  return Math.round(ms);
}

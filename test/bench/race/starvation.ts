import type { Conditions } from './plan.ts';

/** Above this share, work usually finds both of two cores occupied, and waits for another server's work. */
const BUSY_MAX = 0.75;
/** The delay line has the highest priority. If even its packets are this late, the distances are wrong. */
const LATE_MAX_MS = 5;

export const STARVATION_RULE = `the processors were over ${100 * BUSY_MAX} % busy, or 1 % of the packets were over ${LATE_MAX_MS} ms late`;

/** Whether the machine, and not the contenders, may have decided a run. It never depends on the contenders' waits. */
export const isStarved = ({ busy, lateMs }: Pick<Conditions, 'busy' | 'lateMs'>): boolean =>
  busy > BUSY_MAX || lateMs > LATE_MAX_MS;

import { setTimeout } from 'node:timers/promises';
import { settled } from './step-clock.ts';

/** The reasons for which a test may let real time pass. In each, time is the stimulus, and more of it does no harm. */
type Reason =
  /** An origin, a client, a disk or a network is slow, or stalls. */
  | 'slowness'
  /** Load arrives at a rate, or goes on for a while. */
  | 'pace'
  /** A lifetime or a timer runs out, in a part that cannot have a fake clock. */
  | 'expiry'
  /** A fault strikes at an arbitrary moment. */
  | 'chance'
  /** Nothing may happen meanwhile, so there is no event to wait for. */
  | 'silence';

/**
 * Lets real time pass. To wait until something has happened, use `until` or `expect.poll` instead.
 * After a stall of the process, timers fire before its sockets are read. So this also waits for what has arrived meanwhile.
 */
export async function elapse(ms: number, _reason: Reason): Promise<void> {
  await setTimeout(Math.max(0, ms));
  await settled();
}

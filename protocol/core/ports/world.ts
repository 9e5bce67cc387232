import type { Clock, DemandClock } from './clock.ts';
import type { Events } from './events.ts';
import type { Log } from './log.ts';
import type { Metrics } from './metrics.ts';
import type { Random } from './random.ts';
import type { Tracer } from './tracer.ts';

/** The ports that every part of a PoP may use. */
export interface World {
  readonly clock: Clock;
  readonly demand: DemandClock;
  readonly random: Random;
  readonly log: Log;
  readonly metrics: Metrics;
  readonly events: Events;
  readonly tracer?: Tracer | undefined;
}

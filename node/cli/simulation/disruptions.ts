import type { Trace } from './trace.ts';

/** Time after a disruption for which the requests are reported apart, s. */
export const AFTERMATH_S = 3_600;

/** Intervals at which the replay adds what no log contains, s. */
export interface DisruptionOptions {
  /** Everything is purged. */
  readonly purgeEveryS?: number;
  /** One PoP after the other is replaced by a new one, which has no content and no requests of its own. */
  readonly newPopEveryS?: number;
}

/** An event by which PoPs lose their content. */
export interface Disruption {
  readonly kind: 'purge' | 'new-pop';
  readonly at: number;
  readonly pops: readonly number[];
}

/** The requests at the disrupted PoPs in the hour after each disruption. */
export interface Aftermath {
  readonly requests: number;
  readonly hitRatio: number;
  readonly meanMs: number;
}

/** Returns the disruptions of a trace, in order of time. */
export function disruptionsOf({ at, pops }: Trace, options: DisruptionOptions): Disruption[] {
  const [first = 0, last = 0] = [at[0], at.at(-1)];
  const timesOf = (everyS = Number.POSITIVE_INFINITY) =>
    Array.from({ length: Math.floor((last - first) / everyS) }, (_, index) => first + (index + 1) * everyS);
  const all = Array.from({ length: pops }, (_, pop) => pop);
  return [
    ...timesOf(options.purgeEveryS).map((time): Disruption => ({ kind: 'purge', at: time, pops: all })),
    ...timesOf(options.newPopEveryS).map(
      (time, index): Disruption => ({ kind: 'new-pop', at: time, pops: [index % pops] }),
    ),
  ].sort((a, b) => a.at - b.at);
}

import type { Network } from '../network/network.ts';
import type { Plan } from '../plan.ts';

/** Where and for what a contender starts. */
export interface Stage {
  readonly plan: Plan;
  readonly network: Network;
  /** An empty directory in memory. */
  readonly directory: string;
}

/** A PoP, or the shield of nginx. */
export interface Server {
  readonly name: string;
  readonly pid: number | undefined;
  /** Ends it without notice. */
  kill(): void;
  /** Counts the calls to other PoPs since the start. A protocol may appear more than once. */
  calls?(): Promise<[protocol: string, count: number][]>;
  /** Returns texts that explain a run, by file extension. */
  details(): Promise<Record<string, string>>;
}

import type { AttackKind } from './attack.ts';

/** Result of one scenario. */
export interface Outcome {
  readonly seed: number;
  readonly pops: number;
  readonly liars: number;
  readonly attack: AttackKind | undefined;
  /** The violated invariant, if any. */
  readonly broken: string | undefined;
  readonly heights: number;
  readonly messages: number;
  readonly crashes: number;
  /** Virtual ms from the end of all faults to convergence. */
  readonly convergedMs: number;
  /** Highest round that any binary agreement reached. */
  readonly rounds: number;
  /** Number of heights that needed more than one round. */
  readonly contested: number;
}

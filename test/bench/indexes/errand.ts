import type { World } from '../race/worlds.ts';

export const SCENARIOS = ['wordpress', 'apt', 'oci', 'npm'] as const;
export type ScenarioName = (typeof SCENARIOS)[number];

/** What the process in the namespaces is to measure. */
export interface Errand {
  readonly world: World;
  readonly scenarios: readonly ScenarioName[];
}

/** One run of a client. `without` is the same preset with `watch = []` and `prefetch = false`. */
export interface Row {
  readonly scenario: ScenarioName;
  readonly way: 'with' | 'without' | 'directly';
  readonly pop: string;
  readonly requests: number;
  readonly hits: number;
  readonly ms: number;
}

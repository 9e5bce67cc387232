interface LimitSpec {
  readonly unit: 'count' | 'bytes' | 'ms' | 'per second';
  /** The maximum, or the setting that determines it, as Markdown. */
  readonly value: string;
  /** The limited quantity, and the effect of reaching the maximum. */
  readonly help: string;
}

const limit = (unit: LimitSpec['unit'], value: string, help: string): LimitSpec => ({ unit, value, help });

/** All limits. `status`, the metrics `limit_*` and `docs/limits.md` show them under these names. */
export const LIMITS = {
  'origin.queue': limit('count', '4,096', 'Requests that wait for a connection to one origin.'),

  // Other PoPs
  'origin.audits': limit(
    'count',
    '64',
    'Replicas from peers that are being compared with the origin. Further audits are skipped.',
  ),

  // Operator interfaces
  'purge.rate': limit(
    'per second',
    '50, in bursts of 2,048',
    'Purges by one token. Further requests get 429.',
  ),
  'purge.connections': limit('count', '512', 'Connections to `purge.listen`. A new one replaces the oldest.'),
} as const satisfies Readonly<Record<string, LimitSpec>>;

export type LimitName = keyof typeof LIMITS;

/** The state of a limit, which is read only when an operator requests it. */
export interface LimitGauge {
  readonly max: number;
  /** Current use; for a limit per client or peer, the highest. Absent if nothing accumulates, as with a timeout. */
  readonly used?: () => number;
}

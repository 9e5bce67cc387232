/**
 * Slow test files that take turns in `.ci/run`, in groups of about equal cost. Those of caching, privacy, purges,
 * consensus and earlier releases do not belong here, because every commit must pass them.
 */
export const TURNS: readonly (readonly string[])[] = [
  [
    'dashboard',
    'real/repositories',
    'disk-faults',
    'preload/preload',
    'real/failover',
    'telemetry',
    'first-hours',
    'coming-from',
  ],
  [
    'docs/docs',
    'cluster/years',
    'sites',
    'hardship',
    'real/hls',
    'differential/forecasts',
    'real/s3',
    'advice',
  ],
  [
    'startup',
    'acme',
    'forecasting/trainer',
    'maintenance/cluster',
    'store',
    'fronts/nginx',
    'demo',
    'alert-rules',
  ],
].map((names) => names.map((name) => `test/system/${name}.test.ts`));

/** Returns the files that are left out for a value of `TEST_TURN`. */
export function filesOutOfTurn(turn = 'all'): string[] {
  if (turn === 'all') return [];
  if (!/^\d+$/.test(turn)) throw new Error(`TEST_TURN is "${turn}", but must be a whole number or "all"`);
  return TURNS.filter((_, at) => at !== Number(turn) % TURNS.length).flat();
}

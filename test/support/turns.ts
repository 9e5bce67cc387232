// `.ci/run` has time for only some of the slow tests. It derives the number `TEST_TURN` from the commit, which chooses them.

/** Slow system tests. Those of the mission, caching, privacy, purges and earlier releases do not belong here. */
export const SLOW_FILES: readonly string[] = [
  'dashboard',
  'disk-faults',
  'telemetry',
  'first-hours',
  'faults',
  'cluster/saturation',
  'real/repositories',
  'preload/preload',
  'real/failover',
  'coming-from',
  'rules',
  'background-pace',
  'docs/docs',
  'sites',
  'real/s3',
  'advice',
  'cluster/closed-ports',
  'real/mediawiki',
  'cluster/years',
  'hardship',
  'real/hls',
  'differential/forecasts',
  'apply',
  'cluster/burst',
  'startup',
  'acme',
  'maintenance/cluster',
  'alert-rules',
  'real/registry',
  'dns-records',
  'forecasting/trainer',
  'store',
  'fronts/nginx',
  'demo',
  'certificates',
  'rehearsal',
  'bystanders',
  'grpc',
  'differential/zones',
  'many-origins',
  'threads',
  'operator',
  'interrupted-orders',
  'slow-peer',
  'maintenance/sources',
].map((name) => `test/system/${name}.test.ts`);
const SLOW_FILES_PER_TURN = 4;

/** Returns the `count` items whose turn it is. Without a turn, or with `all`, it returns all. */
export function inTurn<T>(items: readonly T[], count: number, turn = process.env.TEST_TURN ?? 'all'): T[] {
  if (turn === 'all') return [...items];
  if (!/^\d+$/.test(turn)) throw new Error(`TEST_TURN is "${turn}", but must be a whole number or "all"`);
  const groups = Math.ceil(items.length / count);
  return items.filter((_, at) => Math.floor(at / count) === Number(turn) % groups);
}

export const filesOutOfTurn = (turn?: string): string[] =>
  SLOW_FILES.filter((file) => !inTurn(SLOW_FILES, SLOW_FILES_PER_TURN, turn).includes(file));

/** Returns the seeds from 1 to `all`, or the `count` of them whose turn it is. */
export const seedsInTurn = (all: number, count: number): number[] =>
  inTurn(
    Array.from({ length: all }, (_, at) => at + 1),
    count,
  );

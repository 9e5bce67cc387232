import { parseArgs } from 'node:util';

/** Result of a benchmark. `ratio` compares Presage (`ours`) with a reference (`peer`). */
export interface BenchResult {
  readonly name: string;
  readonly unit: string;
  readonly ours: number;
  readonly peer: number;
  readonly ratio: number;
  readonly runs: readonly number[];
  /** All cases, if the benchmark has several. */
  readonly rows?: unknown;
}

interface BenchModule {
  run(options: { json: boolean; cases: readonly string[] }): Promise<BenchResult>;
}

/** Benchmarks by name, loaded on demand. */
const BENCHES: Record<string, () => Promise<BenchModule>> = {
  apt: () => import('./apt.ts'),
  dns: () => import('./dns.ts'),
  http: () => import('./http.ts'),
  hostile: () => import('./hostile/hostile.ts'),
  replicate: () => import('./replicate.ts'),
  forecast: () => import('./forecast.ts'),
  ingest: () => import('./ingest.ts'),
  invalidate: () => import('./invalidate.ts'),
  join: () => import('./join.ts'),
  migrate: () => import('./migrate.ts'),
  plan: () => import('./plan.ts'),
  agree: () => import('./agree.ts'),
  scale: () => import('./scale.ts'),
  worth: () => import('./worth.ts'),
  predict: () => import('./predict.ts'),
  prefetch: () => import('./prefetch.ts'),
  restart: () => import('./restart.ts'),
  provenance: () => import('./provenance.ts'),
  refresh: () => import('./refresh.ts'),
  slices: () => import('./slices/slices.ts'),
  upload: () => import('./upload.ts'),
  threads: () => import('./threads/threads.ts'),
  store: () => import('./store.ts'),
};

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { json: { type: 'boolean', default: false } },
});
const load = BENCHES[positionals[0] ?? ''];
if (!load) {
  process.stderr.write(
    `usage: npm run bench -- NAME [--json]\nNAME is one of ${Object.keys(BENCHES).join(', ')}\n`,
  );
  process.exit(2);
}
const result = await (await load()).run({ json: values.json, cases: positionals.slice(1) });
if (values.json) process.stdout.write(`${JSON.stringify(result)}\n`);
else {
  const { name, unit, ours, peer, ratio, runs } = result;
  process.stdout.write(
    `${name}: ${ours} ${unit} against ${peer}, ratio ${ratio.toFixed(2)} (runs: ${runs.join(', ')})\n`,
  );
}

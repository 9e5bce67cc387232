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

export interface BenchOptions {
  readonly json: boolean;
  readonly cases: readonly string[];
  /** Values of the benchmark's own `FLAGS`. */
  readonly flags: Readonly<Record<string, string | undefined>>;
}

interface BenchModule {
  readonly USAGE?: string;
  /** Descriptions of options that take a value, by name. */
  readonly FLAGS?: Readonly<Record<string, string>>;
  run(options: BenchOptions): Promise<BenchResult>;
}

/** Benchmarks by name, loaded on demand. */
const BENCHES: Record<string, () => Promise<BenchModule>> = {
  apply: () => import('./apply.ts'),
  rehearsal: () => import('./rehearsal/rehearsal.ts'),
  apt: () => import('./apt.ts'),
  builds: () => import('./builds/builds.ts'),
  certificates: () => import('./certificates.ts'),
  checks: () => import('./checks.ts'),
  crowd: () => import('./crowd/crowd.ts'),
  dns: () => import('./dns/dns.ts'),
  history: () => import('./history.ts'),
  http: () => import('./http/http.ts'),
  hostile: () => import('./hostile/hostile.ts'),
  'first-requests': () => import('./first-requests.ts'),
  steering: () => import('./steering/steering.ts'),
  foresight: () => import('./foresight.ts'),
  forecast: () => import('./forecast/forecast.ts'),
  indexes: () => import('./indexes/indexes.ts'),
  invalidate: () => import('./invalidate/invalidate.ts'),
  location: () => import('./location.ts'),
  'many-sites': () => import('./many-sites/many-sites.ts'),
  mechanisms: () => import('./mechanisms/mechanisms.ts'),
  agree: () => import('./agree/agree.ts'),
  scale: () => import('./scale.ts'),
  utility: () => import('./utility.ts'),
  predict: () => import('./predict.ts'),
  prefetch: () => import('./prefetch/prefetch.ts'),
  premiere: () => import('./premiere/premiere.ts'),
  redirects: () => import('./redirects.ts'),
  release: () => import('./release.ts'),
  restart: () => import('./restart.ts'),
  provenance: () => import('./provenance.ts'),
  race: () => import('./race/race.ts'),
  'race browser': () => import('./race/browser/browser.ts'),
  refresh: () => import('./refresh.ts'),
  size: () => import('./size/size.ts'),
  slices: () => import('./slices/slices.ts'),
  top: () => import('./top.ts'),
  upload: () => import('./upload.ts'),
  threads: () => import('./threads/threads.ts'),
  store: () => import('./store/store.ts'),
};

const [first = '', second] = process.argv.slice(2).filter((word) => !word.startsWith('-'));
const benchName = `${first} ${second}` in BENCHES ? `${first} ${second}` : first;
const load = BENCHES[benchName];
if (!load) {
  process.stderr.write(
    `usage: npm run bench -- NAME [--json]\nNAME is one of ${Object.keys(BENCHES).join(', ')}\n`,
  );
  process.exit(2);
}
const { run, USAGE = `npm run bench -- ${benchName} [--json]`, FLAGS = {} } = await load();
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    ...Object.fromEntries(Object.keys(FLAGS).map((flag) => [flag, { type: 'string' } as const])),
    json: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});
const { json, help, ...flags } = values;
if (help) {
  const lines = Object.entries(FLAGS).map(([flag, meaning]) => `  --${flag.padEnd(9)} ${meaning}`);
  process.stdout.write(`usage: ${[USAGE, ...lines].join('\n')}\n`);
  process.exit(0);
}
const result = await run({ json, cases: positionals.slice(benchName.split(' ').length), flags });
if (json) process.stdout.write(`${JSON.stringify(result)}\n`);
// Without its peer, a run has no ratio.
else if (!Number.isNaN(result.ratio)) {
  const { name, unit, ours, peer, ratio, runs } = result;
  process.stdout.write(
    `${name}: ${ours} ${unit} against ${peer}, ratio ${ratio.toFixed(2)} (runs: ${runs.join(', ')})\n`,
  );
}

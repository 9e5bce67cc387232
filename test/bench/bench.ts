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
  agree: () => import('./agree/agree.ts'),
  bystander: () => import('./bystander/bystander.ts'),
  crowds: () => import('./crowds/crowds.ts'),
  dns: () => import('./dns/dns.ts'),
  fill: () => import('./fill/fill.ts'),
  forecast: () => import('./forecast/forecast.ts'),
  foresight: () => import('./foresight.ts'),
  http: () => import('./http/http.ts'),
  invalidate: () => import('./invalidate/invalidate.ts'),
  limits: () => import('./limits.ts'),
  'many-sites': () => import('./many-sites/many-sites.ts'),
  mechanisms: () => import('./mechanisms/mechanisms.ts'),
  premiere: () => import('./premiere/premiere.ts'),
  race: () => import('./race/race.ts'),
  'race browser': () => import('./race/browser/browser.ts'),
  spread: () => import('./spread/spread.ts'),
  store: () => import('./store/store.ts'),
  utility: () => import('./utility.ts'),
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
  const short = (value: number) => Number(value.toPrecision(4));
  process.stdout.write(
    `${name}: ${short(ours)} ${unit} against ${short(peer)}, ratio ${ratio.toFixed(2)} (runs: ${runs.map(short).join(', ')})\n`,
  );
}

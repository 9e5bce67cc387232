import { type ChildProcess, fork } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command } from 'commander';
import type { Finding, Report } from './engine.ts';
import type { Target } from './target.ts';
import { TARGETS } from './targets.ts';
import type { WorkerReport, WorkerRequest } from './worker.ts';

/** Heap limit of a worker process, so that runaway allocation becomes a finding. */
const HEAP_MIB = 512;
/** Timeout for 1,000 inputs, after which the decoder counts as hung. */
const HANG_MS = 180_000;
/** Maximum number of inputs per worker process, so that a crash loses few results. */
const PART = 250_000;
/** Number of inputs up to which a worker is used again, because starting one would take longer than they do. */
const SHORT_PART = 2_000;

const values = new Command('npm run fuzz --')
  .description('Sends random input to everything that reads from outside.')
  .option('--inputs <number>', 'inputs for all targets together', '200000')
  .option('--seed <number>', 'repeats an earlier run', String(Date.now() % 2 ** 31))
  .option('--target <name...>', 'only these decoders')
  .option('--workers <number>', 'processes', String(availableParallelism()))
  .option('--json', 'prints the report as JSON')
  .parse()
  .opts<{ inputs: string; seed: string; target?: string[]; workers: string; json?: true }>();
const firstSeed = Number(values.seed);
const chosen = TARGETS.filter(({ name }) => values.target?.includes(name) ?? true);
if (chosen.length === 0) {
  process.stderr.write(`unknown target; choose one of: ${TARGETS.map(({ name }) => name).join(', ')}\n`);
  process.exit(2);
}

const workers = new Set<ChildProcess>();
const idle = new Set<ChildProcess>();
process.on('exit', () => {
  for (const worker of workers) worker.kill('SIGKILL');
});
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(130));

function startWorker(): ChildProcess {
  const child = fork(join(import.meta.dirname, 'worker.ts'), {
    execArgv: [`--max-old-space-size=${HEAP_MIB}`],
    env: {
      NODE_COMPILE_CACHE: join(import.meta.dirname, '../../node_modules/.cache/presage'),
      ...process.env,
    },
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
  });
  workers.add(child);
  return child.once('close', () => {
    workers.delete(child);
    idle.delete(child);
  });
}

/** Runs a request in a worker process. Returns its report or, if it died, its progress and the cause. */
function run(order: WorkerRequest): Promise<Report | { readonly from: number; readonly how: string }> {
  const [child = startWorker()] = idle;
  idle.delete(child);
  child.send(order);
  return new Promise((resolve) => {
    let from = 0;
    let hung = false;
    const watch = setTimeout(() => {
      hung = true;
      child.kill('SIGKILL');
    }, HANG_MS);
    const closed = (code: number | null, signal: string | null) => {
      clearTimeout(watch);
      resolve({ from, how: hung ? 'hangs' : `kills its process (${signal ?? code})` });
    };
    const heard = (word: WorkerReport) => {
      if (word.type === 'progress') {
        from = word.inputs;
        watch.refresh();
        return;
      }
      clearTimeout(watch);
      child.off('message', heard).off('close', closed);
      if (order.inputs <= SHORT_PART) idle.add(child);
      else child.kill('SIGKILL');
      resolve(word.report);
    };
    child.on('message', heard).on('close', closed);
  });
}

/** Like `run`, but if the worker dies, repeats the run to find the responsible input. */
async function part(target: string, inputs: number, seed: number): Promise<Report> {
  const outcome = await run({ target, inputs, seed });
  if (!('how' in outcome)) return outcome;
  const directory = mkdtempSync(join(tmpdir(), 'presage-fuzz-'));
  const file = join(directory, 'input');
  await run({ target, inputs, seed, trace: { from: outcome.from, file } });
  const input = existsSync(file) ? readFileSync(file) : Buffer.alloc(0);
  rmSync(directory, { recursive: true });
  const finding: Finding = {
    target,
    what: outcome.how,
    bytes: input.length,
    input: input.subarray(0, 4_096).toString('hex'),
  };
  const none = { accepted: 0, refused: {}, outcomes: 0, slowestMs: 0 };
  return { target, inputs: outcome.from, ...none, findings: [finding] };
}

const startedAt = performance.now();
const shares = chosen.reduce((sum, { share = 1 }) => sum + share, 0);
const totals = { inputs: 0, accepted: 0, findings: [] as Finding[] };

async function fuzzTarget({ name, share = 1 }: Target): Promise<void> {
  const perTarget = Math.ceil((Number(values.inputs) * share) / shares);
  const began = performance.now();
  const sum = { inputs: 0, accepted: 0, outcomes: 0, slowestMs: 0 };
  for (let seed = firstSeed; sum.inputs < perTarget; seed += 1) {
    const report = await part(name, Math.min(PART, perTarget - sum.inputs), seed >>> 0);
    sum.inputs += report.inputs;
    sum.accepted += report.accepted;
    sum.outcomes = Math.max(sum.outcomes, report.outcomes);
    sum.slowestMs = Math.max(sum.slowestMs, report.slowestMs);
    totals.findings.push(...report.findings);
    for (const { what, bytes, input } of report.findings) {
      process.stderr.write(`${name}: ${what}\n  ${bytes} bytes: ${input}\n`);
      process.stderr.write(
        `  npm run fuzz -- --target ${name} --seed ${seed} --inputs ${report.inputs + 1_000}\n`,
      );
    }
    if (report.findings.length > 0) break;
  }
  totals.inputs += sum.inputs;
  totals.accepted += sum.accepted;
  const line = `${sum.inputs} inputs, ${sum.accepted} decoded, ${sum.outcomes} outcomes, slowest ${sum.slowestMs} ms`;
  const seconds = ((performance.now() - began) / 1000).toFixed(1);
  process.stderr.write(`${name.padEnd(22)} ${line}, ${seconds} s\n`);
}

const queue = chosen.values();
await Promise.all(
  Array.from({ length: Math.max(1, Number(values.workers) || 1) }, async () => {
    for (const target of queue) await fuzzTarget(target);
  }),
);
for (const worker of idle) worker.disconnect();
const seconds = Math.round((performance.now() - startedAt) / 1000);
const { inputs, findings } = totals;
const result = { seed: firstSeed, seconds, targets: chosen.length, ...totals };
process.stdout.write(
  values.json
    ? `${JSON.stringify(result)}\n`
    : `${inputs} inputs to ${chosen.length} decoders in ${seconds} s, seed ${firstSeed}: ${findings.length} findings\n`,
);
process.exitCode = findings.length === 0 ? 0 : 1;

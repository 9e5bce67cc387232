import { Operations, type OperationsOptions, type OperationsOutcome } from './scenario.ts';

export interface OperationsRun extends Omit<OperationsOptions, 'seed'> {
  readonly seeds: number;
  readonly from: number;
  readonly verbose: boolean;
}

/** Interval between progress lines, real ms. */
const PROGRESS_MS = 30_000;

/** Returns what a run has broken with the command that repeats it, or an empty text. */
export function reportOf({ seed, pops }: OperationsOptions, outcome: OperationsOutcome): string {
  if (!outcome.broken) return '';
  return (
    `seed ${seed}, ${outcome.pops} PoPs: ${outcome.broken.message}\n  steps: ${outcome.steps.join(', ')}\n` +
    `  again: npm run sim -- --world operations --seeds 1 --from ${seed}${pops ? ` --pops ${pops}` : ''} --verbose\n`
  );
}

/** Prints the seeds that fail, and returns their number. */
export async function runOperations({ seeds, from, pops, verbose }: OperationsRun): Promise<number> {
  const totals = new Map<string, number>();
  let failed = 0;
  let toldAt = Date.now();
  for (let seed = from; seed < from + seeds; seed += 1) {
    const outcome = await new Operations({ seed, pops }).run();
    const { steps, counts, broken } = outcome;
    for (const [name, count] of Object.entries(counts)) totals.set(name, (totals.get(name) ?? 0) + count);
    if (verbose) process.stdout.write(`${JSON.stringify({ seed, steps, counts })}\n`);
    if (broken) failed += 1;
    process.stdout.write(reportOf({ seed, pops }, outcome));
    if (broken && verbose) process.stdout.write(`${outcome.logs()}\n`);
    if (Date.now() - toldAt < PROGRESS_MS) continue;
    toldAt = Date.now();
    process.stderr.write(`${seed - from + 1} of ${seeds}, ${failed} failed\n`);
  }
  const counted = [...totals].sort().map(([name, count]) => `${name} ${count}`);
  const { user, system } = process.cpuUsage();
  process.stdout.write(
    `${counted.join(', ')}; ${((user + system) / 1e6).toFixed(0)} s of processor time\n${seeds - failed} passed, ${failed} failed\n`,
  );
  return failed;
}

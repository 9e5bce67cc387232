import { Exceptions } from '../exceptions.ts';
import { KINDS } from './kinds.ts';
import { type Outcome, runScenario, type ScenarioOptions } from './scenario.ts';

export interface RulesRun extends Omit<ScenarioOptions, 'seed'> {
  readonly seeds: number;
  readonly from: number;
  readonly verbose: boolean;
}

/** Returns the violations of a run with the command that repeats it, or an empty text if it has none. */
export function reportOf(
  { seed, pops, kinds, basic }: ScenarioOptions,
  { settings, violations }: Outcome,
): string {
  if (violations.length === 0) return '';
  const flags = `${pops ? ` --pops ${pops}` : ''}${kinds ? ` --kinds ${kinds.join()}` : ''}${basic ? ' --basic' : ''}`;
  const lines = violations.flatMap(({ rule, kind, what, count, messages }) => [
    `seed ${seed} breaks ${rule} (${kind}, ${count}×): ${what}`,
    ...messages.map((message) => `    ${message}`),
  ]);
  lines.push(
    `  drawn: ${JSON.stringify(settings)}`,
    `  again: npm run sim -- --world rules --seeds 1 --from ${seed}${flags}`,
  );
  return `${lines.join('\n')}\n`;
}

/** Checks the five rules. Prints the seeds that fail and returns their number. Throws on an unknown kind. */
export async function runRules({ seeds, from, pops, kinds, basic, verbose }: RulesRun): Promise<number> {
  const unknown = kinds?.find((kind) => !(kind in KINDS));
  if (unknown !== undefined)
    throw new Error(`--kinds ${unknown}: expected some of ${Object.keys(KINDS).join()}`);
  let failed = 0;
  const exceptions = new Exceptions();
  const totals = new Map<string, number>();
  for (let seed = from; seed < from + seeds; seed += 1) {
    const options = { seed, pops, kinds, basic };
    const outcome = await runScenario(options, exceptions);
    const { settings, violations, counts } = outcome;
    for (const [name, count] of Object.entries(counts)) totals.set(name, (totals.get(name) ?? 0) + count);
    if (verbose) process.stdout.write(`${JSON.stringify({ seed, settings, counts })}\n`);
    if (violations.length > 0) failed += 1;
    process.stdout.write(reportOf(options, outcome));
  }
  const counted = [...totals].map(([name, count]) => `${count} ${name}`).join(', ');
  process.stdout.write(
    `${exceptions}\n${counted}, ${process.uptime().toFixed(0)} s\n${seeds - failed} passed, ${failed} failed\n`,
  );
  return failed;
}

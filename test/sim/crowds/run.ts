import { Verdicts } from '../verdicts.ts';
import { drawBasicPlot, drawPlot } from './draw/draw.ts';
import type { History } from './history.ts';
import { MARKS, marksOf } from './marks.ts';
import type { Violation } from './oracles/evidence.ts';
import { judge } from './oracles/judge.ts';
import type { Step } from './plot.ts';
import { simulate } from './simulation.ts';
import { storyOf } from './story.ts';

/** Maximum number of runs that look for a shorter plot. */
const SHRINK_RUNS = 40;
/** Seeds between two reports of progress. */
const PROGRESS_SEEDS = 100;

export interface CrowdsRun {
  readonly seeds: number;
  readonly from: number;
  readonly pops: number | undefined;
  /** Whether the plots have no twists. */
  readonly basic: boolean;
  /** Only violations whose text matches count. */
  readonly only: RegExp;
  /** Number of kinds of violations whose history is printed. */
  readonly stories: number;
}

/** Plays one plot per seed. Prints the violations and what the seeds have reached, and returns how many have failed. */
export async function runCrowds({ seeds, from, pops, basic, only, stories }: CrowdsRun): Promise<number> {
  const print = (line: string) => process.stdout.write(`${line}\n`);
  const reached = new Map(Object.keys(MARKS).map((mark) => [mark, [] as number[]]));
  const verdicts = new Verdicts('crowds');
  let requests = 0;
  for (let seed = from; seed < from + seeds; seed += 1) {
    const history = await simulate((basic ? drawBasicPlot : drawPlot)(seed, pops));
    const violations = judge(history, verdicts.exceptions).filter(({ what }) => only.test(what));
    requests += history.exchanges.length;
    for (const mark of marksOf(history)) reached.get(mark)?.push(seed);
    for (const violation of verdicts.add(seed, violations, stories)) {
      const again = `npm run sim -- --world crowds --seeds 1 --from ${seed}${pops ? ` --pops ${pops}` : ''}${basic ? ' --basic' : ''}`;
      print(`${await shortStoryOf(history, violation)}  again: ${again}\n`);
    }
    const done = seed - from + 1;
    if (done % PROGRESS_SEEDS === 0 && done < seeds)
      process.stderr.write(`${done} of ${seeds}, ${verdicts.failed} failed\n`);
  }
  const marks = [...reached].map(
    ([mark, all]) => `${mark} ${all.length}${all[0] ? ` (first ${all[0]})` : ''}`,
  );
  print(`seeds that have reached: ${marks.join(', ')}`);
  print(`${requests} requests, ${process.uptime().toFixed(0)} s\n${verdicts}`);
  return verdicts.failed;
}

/** Leaves out ever smaller groups of steps, as long as the violation remains. */
async function shortStoryOf(history: History, violation: Violation): Promise<string> {
  let { steps } = history.plot;
  let story = storyOf(history, violation);
  let runs = 0;
  const reduceTo = async (fewer: readonly Step[]): Promise<void> => {
    runs += 1;
    const shorter = await simulate({ ...history.plot, steps: fewer });
    const same = judge(shorter).find(({ what }) => what === violation.what);
    if (same) [steps, story] = [fewer, storyOf(shorter, same)];
  };
  for (let size = steps.length >> 1; size > 0; size >>= 1)
    for (let end = steps.length; end > 0 && runs < SHRINK_RUNS; end -= size)
      await reduceTo([...steps.slice(0, Math.max(0, end - size)), ...steps.slice(end)]);
  return story;
}

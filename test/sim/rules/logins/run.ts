import { Verdicts } from '../../verdicts.ts';
import { drawBasicPlot, drawPlot } from './draw.ts';
import type { Violation } from './oracle/case.ts';
import { judge } from './oracle/judge.ts';
import type { Step } from './plot.ts';
import type { Recording } from './record.ts';
import { simulate } from './simulation.ts';
import { storyOf } from './story.ts';

/** Maximum number of runs that look for a shorter plot. */
const SHRINK_RUNS = 60;

export interface LoginsRun {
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

/** Plays one plot per seed. Prints the violations, and returns how many seeds have failed. */
export async function runLogins({ seeds, from, pops, basic, only, stories }: LoginsRun): Promise<number> {
  const verdicts = new Verdicts('logins');
  let [requests, hits] = [0, 0];
  for (let seed = from; seed < from + seeds; seed += 1) {
    const recording = await simulate((basic ? drawBasicPlot : drawPlot)(seed, pops));
    const violations = judge(recording, verdicts.exceptions).filter(({ what }) => only.test(what));
    requests += recording.exchanges.length;
    hits += hitsOf(recording);
    for (const violation of verdicts.add(seed, violations, stories)) {
      const again = `npm run sim -- --world logins --seeds 1 --from ${seed}${pops ? ` --pops ${pops}` : ''}${basic ? ' --basic' : ''}`;
      process.stdout.write(`${await shortStoryOf(recording, violation)}  again: ${again}\n\n`);
    }
  }
  process.stdout.write(`${requests} requests, ${hits} hits, ${process.uptime().toFixed(0)} s\n${verdicts}\n`);
  return verdicts.failed;
}

export const hitsOf = ({ exchanges }: Recording): number =>
  exchanges.filter(({ received }) => /; hit/.test(received?.headers['cache-status'] ?? '')).length;

/** Leaves out ever smaller groups of steps, as long as the violation remains. */
async function shortStoryOf(recording: Recording, violation: Violation): Promise<string> {
  let { steps } = recording.plot;
  let story = storyOf(recording, violation);
  let runs = 0;
  const reducesTo = async (fewer: readonly Step[]): Promise<boolean> => {
    runs += 1;
    const shorter = await simulate({ ...recording.plot, steps: fewer });
    const same = judge(shorter).find(({ what, page }) => what === violation.what && page === violation.page);
    if (same) [steps, story] = [fewer, storyOf(shorter, same)];
    return same !== undefined;
  };
  // A violation that needs other pages depends on timing, and each run with them is slow.
  if (!(await reducesTo(steps.filter(({ type, page }) => type === 'kill' || page === violation.page))))
    return story;
  for (let size = steps.length >> 1; size > 0; size >>= 1)
    for (let end = steps.length; end > 0 && runs < SHRINK_RUNS; end -= size)
      await reducesTo([...steps.slice(0, Math.max(0, end - size)), ...steps.slice(end)]);
  return story;
}

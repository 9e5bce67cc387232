import { table } from '../../../node/platform/terminal.ts';
import { DAY, drawPlot, HOUR, type Plot } from './plot.ts';
import { type Opening, type Outcome, QUICK, SHIPPED, simulate } from './simulation.ts';

/** The share of the promised openings that must be hits. */
const HITS_MIN = 0.95;

export interface HabitsRun {
  readonly seeds: number;
  readonly from: number;
  readonly verbose: boolean;
  readonly hasShippedEpochs: boolean;
  readonly hasForecasts: boolean;
}

/** A daily habit counts from its fourth peak, and a weekly one from its third. */
const isLearned = ({ habit, nth }: Opening): boolean => nth >= (habit.rhythm === 'weekly' ? 3 : 4);

const promisedOf = ({ openings }: Outcome): Opening[] =>
  openings.filter((one) => isLearned(one) && one.habit.isPromised);

const shareOfHits = (openings: readonly Opening[]): number =>
  openings.filter(({ isHit }) => isHit).length / openings.length;

/** Returns what has happened since the previous peak, and what is special about the file or its PoP. */
function circumstancesOf({ habit, nth, at }: Opening, plot: Plot): string[] {
  const since = habit.peaks[nth - 2]?.[0] ?? 0;
  const incidents = plot.incidents.filter((one) => {
    if ('habit' in one && plot.habits[one.habit] !== habit) return false;
    return one.at < at && since < one.at + (one.kind === 'monitor' ? 4 * DAY : 0);
  });
  return [
    ...new Set<string>(incidents.map(({ kind }) => kind)),
    ...(incidents.length === 0 ? ['no incident'] : []),
    ...(habit.rhythm === 'weekly' ? ['weekly'] : []),
    ...(habit.rhythm === 'weekdays' && at - since > 2 * DAY ? ['after a weekend'] : []),
    ...(habit.size > 8 << 20 ? [habit.changesNightly ? 'large, changes nightly' : 'large'] : []),
    ...(plot.hasFullStores ? ['full stores'] : []),
    ...(plot.weak && habit.region === 0 ? ['unequal PoPs'] : []),
  ];
}

const timeOf = (at: number): string => `day ${Math.floor(at / DAY)}, ${((at % DAY) / HOUR).toFixed(1)} h`;

function missLine(opening: Opening, plot: Plot): string {
  const { habit, at, pop, story } = opening;
  const circumstances = circumstancesOf(opening, plot).join(', ');
  return `  ${timeOf(at)}: ${habit.path} (${habit.lifetimeS} s) at PoP ${pop}; ${circumstances}; ${story}`;
}

/** Plays one plot per seed. Prints the share of hits by circumstance, and returns how many seeds have failed. */
export async function runHabits({
  seeds,
  from,
  verbose,
  hasShippedEpochs,
  hasForecasts,
}: HabitsRun): Promise<number> {
  const print = (line: string) => process.stdout.write(`${line}\n`);
  const groups = new Map<string, Opening[]>();
  const add = (group: string, opening: Opening) => groups.getOrInsert(group, []).push(opening);
  let failed = 0;
  for (let seed = from; seed < from + seeds; seed++) {
    const outcome = await simulate(drawPlot(seed), hasShippedEpochs ? SHIPPED : QUICK, hasForecasts);
    const { plot, openings, late, origin } = outcome;
    const promised = promisedOf(outcome);
    for (const opening of promised)
      for (const group of ['all', ...circumstancesOf(opening, plot)]) add(group, opening);
    for (const opening of openings.filter((one) => isLearned(one) && !one.habit.isPromised))
      add(opening.habit.lifetimeS < 300 ? 'other files: short lifetime' : 'other files: rare', opening);
    const share = shareOfHits(promised);
    failed += Number(share < HITS_MIN || late.length > 0);
    const cost = `${origin.requests} requests and ${Math.round(origin.bytes / 2 ** 20)} MiB from the origin`;
    print(`seed ${seed}: ${(100 * share).toFixed(1)} % hits, ${late.length} late fetches, ${cost}`);
    if (!verbose) continue;
    for (const opening of promised.filter(({ isHit }) => !isHit)) print(missLine(opening, plot));
    for (const { path, at } of late.slice(0, 5)) print(`  ${timeOf(at)}: ${path} is fetched late`);
  }
  const rows = [...groups].map(([group, all]) => [
    group,
    all.length,
    `${(100 * shareOfHits(all)).toFixed(1)} %`,
  ]);
  print(table(['first requests of peaks', '>count', '>hits'], rows.sort()));
  print(`${seeds - failed} passed, ${failed} failed, ${process.uptime().toFixed(0)} s`);
  return failed;
}

import type { Fetch } from '../race/origin.ts';
import { isStarved } from '../race/starvation.ts';
import { mean, quantile, sum } from '../statistics.ts';
import type { Sample, Scene } from './browser.ts';
import type { Contender } from './contenders/cdn.ts';
import { during, PHASES, type Phase, SEGMENTS } from './program.ts';
import { CLIP_PATH, isThumbnail, isVideo } from './site.ts';

export interface Task {
  readonly contender: Contender;
  readonly seed: number;
  /** The sites that have a PoP and an audience. */
  readonly pops: readonly number[];
  /** Time by which it follows the first of the contenders that play together, ms. */
  readonly delayMs: number;
  /** The last phase that is played. */
  readonly until: Phase;
  /** Further TOML for each site of Presage. */
  readonly site: string;
  readonly out: string;
}

/** What all servers of a contender have used in one phase. */
export interface Cost {
  readonly cpuSeconds: number;
  readonly memoryMiB: number;
  /** IP packets between the PoPs, and from or to the origin and the shield. */
  readonly backboneBytes: number;
  /** Share of the machine's processor time that anything has used. */
  readonly busy: number;
  /** Time by which the latest 1 % of the packets were late. */
  readonly lateMs: number;
}

export interface Run extends Pick<Task, 'seed' | 'pops'> {
  /** In the order of their start. */
  readonly samples: readonly Sample[];
  readonly pages: Scene['pages'];
  readonly fetches: readonly Fetch[];
  /** Late segments by viewer. */
  readonly late: readonly number[];
  /** The operator's commands that failed, each with its error. */
  readonly failedCommands: readonly string[];
  /** For each phase that was played. */
  readonly costs: readonly Cost[];
  /** Files in the emptiest store at the end. */
  readonly stored: number;
}

export const COLUMNS = {
  meanMs: 'request ms',
  p99Ms: 'p99 ms',
  pageMs: 'page ms',
  videoMs: 'video start ms',
  late: 'late %',
  failed: 'failed',
  wrong: 'wrong',
  hits: 'hits %',
  firstHits: 'first hits %',
  originMB: 'origin MB',
  backboneMB: 'backbone MB',
  cpuSeconds: 'CPU s',
  memoryMiB: 'MiB',
  busy: 'busy %',
  lateMs: 'packets late ms',
  starved: 'starved %',
};
export type Figures = Record<keyof typeof COLUMNS, number>;

export const isHit = ({ status }: Sample): boolean => /; hit/i.test(status);
const msOf = (samples: Scene['pages']) => samples.map(({ ms }) => ms);
const hitsOf = (samples: readonly Sample[]) => 100 * mean(samples.map(isHit).map(Number));

/** Waits are those of the readers' requests that got a response. A figure that does not apply is NaN. */
export function figuresOf({ samples, pages, fetches, late, costs }: Run, phases: readonly Phase[]): Figures {
  const isWithin = during(phases);
  const countOf = (wanted: Sample['outcome']) =>
    samples.filter((one) => isWithin(one) && one.outcome === wanted).length;
  const served = samples.filter(({ outcome }) => outcome !== 'failed');
  const counted = served.filter(isWithin);
  const waits = msOf(counted.filter(({ path }) => !isVideo(path)));
  // The first request for a file at a PoP, except for the files with which the stores were filled.
  const firsts = [...Map.groupBy(served, ({ pop, path }) => pop + path).values()]
    .map(([first]) => first!)
    .filter((first) => isWithin(first) && !isThumbnail(first.path));
  const spent = phases.map((phase) => costs[PHASES.indexOf(phase)]!);
  return {
    meanMs: mean(waits),
    p99Ms: quantile(waits, 0.99),
    pageMs: mean(msOf(pages.filter(isWithin))),
    videoMs: mean(msOf(counted.filter(({ path }) => path === CLIP_PATH))),
    late: phases.includes('live') ? (100 * mean(late)) / SEGMENTS.length : Number.NaN,
    failed: countOf('failed'),
    wrong: countOf('wrong'),
    hits: hitsOf(counted),
    firstHits: hitsOf(firsts),
    originMB: sum(fetches.filter(isWithin).map(({ bytes }) => bytes)) / 1e6,
    backboneMB: sum(spent.map(({ backboneBytes }) => backboneBytes)) / 1e6,
    cpuSeconds: sum(spent.map(({ cpuSeconds }) => cpuSeconds)),
    memoryMiB: Math.max(...spent.map(({ memoryMiB }) => memoryMiB)),
    busy: 100 * Math.max(...spent.map(({ busy }) => busy)),
    lateMs: Math.max(...spent.map(({ lateMs }) => lateMs)),
    starved: spent.some(isStarved) ? 100 : 0,
  };
}

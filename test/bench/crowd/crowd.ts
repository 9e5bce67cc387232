import { join } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { runIsolated } from '../race/isolation.ts';
import type { CrowdOutcome, CrowdTask } from './track.ts';

export const FLAGS = {
  near: "link of the viewers' PoP, Mbit/s (default 8)",
  far: 'link of the other PoP, Mbit/s (default 200)',
};

/** Plays a live event that nobody has announced, at 1.5 times a PoP's link, with and without `overflow`. */
export async function run({ json, flags }: BenchOptions): Promise<BenchResult> {
  const links = { nearMbit: Number(flags.near ?? 8), farMbit: Number(flags.far ?? 200) };
  const play = (overflow: boolean): Promise<CrowdOutcome> =>
    runIsolated<CrowdTask, CrowdOutcome>(join(import.meta.dirname, 'track.ts'), { overflow, ...links });
  const [overflow, without] = await Promise.all([play(true), play(false)]);
  const rows = { overflow, without };
  if (!json) console.table(rows);
  const [ours, peer] = [overflow.latePercent, without.latePercent];
  return { name: 'crowd', unit: '% late segments', ours, peer, ratio: ours / peer, runs: [ours], rows };
}

// What happens when, and where. Times are ms since the start of the warm-up.
import { ALL_POPS, WORLDS, type World } from '../race/worlds.ts';

/** nginx indexes its files a minute after its start, which the warm-up includes. */
const SECONDS = { 'warm-up': 70, calm: 30, clip: 25, live: 40, outage: 45, rule: 25 };
export type Phase = keyof typeof SECONDS;
export const PHASES = Object.keys(SECONDS) as Phase[];

export const startOf = (phase: Phase): number =>
  PHASES.slice(0, PHASES.indexOf(phase)).reduce((sum, earlier) => sum + 1000 * SECONDS[earlier], 0);
export const endOf = (phase: Phase): number => startOf(phase) + 1000 * SECONDS[phase];
/** Returns a filter for events that begin in one of the phases. */
export const during =
  (phases: readonly Phase[]) =>
  ({ at }: { readonly at: number }): boolean =>
    phases.some((phase) => at >= startOf(phase) && at < endOf(phase));
export const END_MS = endOf('rule');

export const VISITS_PER_SECOND = 3;
export const PURGES_PER_SECOND = 5;
/** Time after a purge from which an old response is wrong, ms. */
export const PURGE_MS = 2_000;
/** Shares of the visitors. */
export const [WITH_COOKIES, SIGNED_IN] = [0.8, 0.1];

/** The clip reaches one region after another. Its viewers wait for its first megabyte. */
export const CLIP = { bytes: 6e6, startBytes: 1e6, regionMs: 3_500, viewersMs: [0, 400, 2_000, 5_000] };

/** A stream of 2 Mbit/s, most of whose viewers are in one region. They play a segment three segments after it appears. */
export const LIVE = {
  region: 1,
  viewers: 30,
  elsewhere: 2,
  segmentBytes: 500_000,
  segmentMs: 2_000,
  behindMs: 6_000,
};
export const SEGMENTS = Array.from(
  { length: (1000 * SECONDS.live - LIVE.behindMs) / LIVE.segmentMs },
  (_, number) => ({ at: startOf('live') + number * LIVE.segmentMs, path: `/stream/${number}.ts` }),
);

/** The PoP whose machine dies. */
export const DYING = 2;

/** The live event needs one and a half times the link of its region's PoP. */
export const WORLD = {
  ...WORLDS.global,
  linksMbit: ALL_POPS.map((pop) => (pop === LIVE.region ? 40 : 200)),
} satisfies World;

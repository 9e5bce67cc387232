import type { SeededDraws } from '../../world/random.ts';
import { KIB, MIB, type Read } from '../plot.ts';
import type { Theme } from './themes.ts';

/** The ways in which a client reads a file. */
export const HABITS = {
  download: () => [{ afterMs: 0 }],
  /** Reads the start, and stays without reading. */
  pause: (draws, size) => [
    {
      afterMs: 0,
      pause: { afterBytes: placeIn(draws, size), ms: draws.pick([3_000, 8_000, 30_000, 55_000]) },
      ...(draws.chance(0.6) && { leaves: { afterMs: draws.pick([5_000, 25_000, 50_000]) } }),
    },
  ],
  abandon: (draws, size) => [{ afterMs: 0, leaves: { afterBytes: placeIn(draws, size) } }],
  /** Gives up after a while, and tries again. */
  retry: (draws) => [
    { afterMs: 0, leaves: { afterMs: draws.pick([30, 500, 3_000]) } },
    { afterMs: thought(draws) },
  ],
  /** Leaves if the response falls silent, and tries again. */
  impatient: (draws) => {
    const patienceMs = draws.pick([400, 2_000, 5_000]);
    return [{ afterMs: 0, patienceMs }, { afterMs: thought(draws) }];
  },
  resume: (draws, size) => {
    const start = placeIn(draws, size);
    return [
      { afterMs: 0, leaves: { afterBytes: start } },
      { afterMs: thought(draws), range: { start }, ...(draws.chance(0.7) && { condition: 'if-range' }) },
    ];
  },
  /** Reads the directory at the end of an archive. */
  tail: (_, size) => [{ afterMs: 0, range: { start: Math.max(0, size - 64 * KIB), end: size } }],
  /** A player that seeks. */
  seek: (draws, size) =>
    Array.from({ length: draws.between(1, 4) }, (_, index) => ({
      afterMs: index && thought(draws),
      range: { start: index === 0 && draws.chance(0.5) ? 0 : draws.between(0, size) },
      leaves: { afterBytes: draws.pick([KIB, 300 * KIB, 2 * MIB]) },
    })),
  /** Reads one part after the other. */
  parts: (draws, size) => {
    const length = draws.pick([64 * KIB, 500 * KIB, MIB, 2 * MIB]);
    const first = draws.pick([0, draws.between(0, Math.min(size, 4 * MIB)), draws.between(0, size)]);
    return Array.from({ length: draws.between(1, 6) }, (_, index) => first + index * length)
      .filter((start) => start < size)
      .map((start) => ({ afterMs: 5, range: { start, end: Math.min(size, start + length) } }));
  },
  reload: (draws) => [
    { afterMs: 0, ...(draws.chance(0.3) && { method: 'HEAD' }) },
    { afterMs: draws.pick([5, 1_500, 12_000]), ...(draws.chance(0.5) && { condition: 'if-none-match' }) },
  ],
} satisfies Record<string, (draws: SeededDraws, size: number) => Read[]>;
export type Habit = keyof typeof HABITS;

/** The habits that are likely under a theme. */
export const USUAL_HABITS: Readonly<Record<Theme, readonly Habit[]>> = {
  downloads: ['download', 'download', 'tail', 'pause', 'parts'],
  changes: ['download', 'download', 'tail', 'parts'],
  breaks: ['download', 'download', 'resume', 'impatient'],
  members: ['download', 'parts', 'parts'],
  origins: ['download', 'download', 'reload'],
  peers: ['download', 'tail', 'parts', 'seek', 'retry'],
  parents: ['download', 'download', 'pause'],
  limits: ['impatient', 'impatient', 'retry', 'pause'],
  connections: ['pause', 'pause', 'seek', 'download'],
  shortage: ['download', 'download', 'parts'],
};

const placeIn = (draws: SeededDraws, size: number): number =>
  Math.min(size - 1, draws.pick([KIB, MIB, draws.between(1, Math.min(size, 16 * MIB))]));
const thought = (draws: SeededDraws): number => draws.pick([1, 100, 2_000]);

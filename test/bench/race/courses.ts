import { clips, largeFiles, liveEvent } from './loads/events.ts';
import { longTail, movingCrowd, shortLifetimes } from './loads/generated.ts';
import type { Load, Recipe } from './loads/load.ts';
import { playLog, withCookies } from './loads/log.ts';
import { pagesWithParts } from './loads/pages.ts';
import { probes } from './loads/singles.ts';
import type { Plan } from './plan.ts';
import type { WORLDS, World } from './worlds.ts';

/** A row of the table: a load with its world, storage and duration. */
export interface Course
  extends Omit<Recipe, 'seed'>,
    Pick<World, 'uplinkMbit' | 'loss'>,
    Partial<Pick<Plan, 'isEvent' | 'site'>> {
  readonly title: string;
  readonly world: keyof typeof WORLDS;
  /** Storage of each PoP, as a share of the bytes of all files. */
  readonly storage: number;
  /** Whether the load is an access log. The title then follows its name. */
  readonly isLog?: boolean;
  generate(recipe: Recipe, log: string): Load | Promise<Load>;
}

/** Twice the bytes leave room for headers and partly used blocks. */
const ROOM_FOR_ALL = 2;

/** Every load has a minute of warm-up, because the hits of a new daemon take three times as long for 45 s. */
const USUAL = { world: 'global', storage: 0.1, seconds: 120, warmUp: 60, rate: 30 } as const;
const LOG = {
  ...USUAL,
  isLog: true,
  rate: 40,
  generate: (recipe: Recipe, log: string) => playLog(log, recipe),
};
const SINGLES = { ...USUAL, storage: ROOM_FOR_ALL };
const EVENT = { ...SINGLES, isEvent: true, seconds: 90 };
const STREAM = { ...EVENT, site: 'preset = "hls"', generate: liveEvent('hls') };

export const COURSES: Readonly<Record<string, Course>> = {
  log: { ...LOG, title: 'storage for 10 %' },
  'log-all': { ...LOG, title: 'room for all', storage: ROOM_FOR_ALL },
  'log-cookies': {
    ...LOG,
    title: 'with cookies',
    generate: (recipe, log) => playLog(log, recipe).then(withCookies),
  },
  regional: { ...LOG, title: 'PoPs in one region', world: 'regional' },
  tail: { ...USUAL, title: 'long tail', generate: longTail, rate: 20 },
  crowd: { ...USUAL, title: 'moving crowd', generate: movingCrowd },
  pages: { ...USUAL, title: 'pages with parts', generate: pagesWithParts, storage: 0.25 },
  short: {
    ...USUAL,
    title: 'lifetimes of 10 s',
    generate: shortLifetimes,
    storage: ROOM_FOR_ALL,
  },
  probe: { ...SINGLES, title: 'single misses', generate: probes, seconds: 97 },
  large: { ...EVENT, title: '16 MB in all regions at once', generate: largeFiles },
  uplink: {
    ...EVENT,
    title: '16 MB, uplink of 100 Mbit/s',
    generate: largeFiles,
    uplinkMbit: 100,
    seconds: 82,
  },
  loss: { ...EVENT, title: '16 MB, 0.5 % loss', generate: largeFiles, loss: 0.005, seconds: 75 },
  clip: { ...EVENT, title: 'viral clips', generate: clips, seconds: 84 },
  live: { ...STREAM, title: 'HLS' },
  'live-uplink': { ...STREAM, title: 'HLS, uplink of 25 Mbit/s', uplinkMbit: 25 },
  dash: { ...STREAM, title: 'DASH', generate: liveEvent('dash') },
};

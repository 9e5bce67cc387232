import { type Random, seededRandom } from '../../../../protocol/core/ports/random.ts';
import { POPS } from '../worlds.ts';
import {
  arrivals,
  below,
  type File,
  type Load,
  type Recipe,
  type Request,
  sizeOf,
  zipfRank,
} from './load.ts';

const STORY_MS = 10_000;
const MOVE_MS = 8_000;
const STORY_FILES = 30;
const FILES_PER_VISIT = 5;

/** Returns requests at random times and PoPs. */
export function scattered(
  random: Random,
  { rate, seconds, pops = POPS }: Recipe,
  nextPath: () => string,
): Request[] {
  return arrivals(random, rate, seconds).map((at) => ({
    at,
    pop: below(random, pops),
    client: below(random, 1000),
    path: nextPath(),
  }));
}

const tailRequests = (random: Random, recipe: Recipe): Request[] =>
  scattered(random, recipe, () => `/tail/${zipfRank(random, 200_000, 0.7)}`);

function loadOf(requests: Request[], fileOf = (path: string): File => ({ size: sizeOf(path) })): Load {
  return { requests, files: new Map(requests.map(({ path }) => [path, fileOf(path)])) };
}

/** 200,000 files, equally popular in all regions. Nearly every request is the first for its file. */
export const longTail = (recipe: Recipe): Load => loadOf(tailRequests(seededRandom(recipe.seed), recipe));

/**
 * Every 10 s, a story of 30 new files breaks in one region. Every 8 s, its crowd moves on to the next region. A visitor
 * loads the first file, and four of the others within two seconds. A quarter of the load is a long tail.
 */
export function movingCrowd(recipe: Recipe): Load {
  const { rate, seconds, pops = POPS } = recipe;
  const random = seededRandom(recipe.seed);
  const requests = tailRequests(random, { ...recipe, rate: rate / 4 });
  for (const [visitor, at] of arrivals(random, (0.75 * rate) / FILES_PER_VISIT, seconds).entries()) {
    const story = Math.max(0, Math.floor(at / STORY_MS - 4 * random.float()));
    const pop = (story + Math.floor((at - STORY_MS * story) / MOVE_MS)) % pops;
    const files = new Set([0]);
    while (files.size < FILES_PER_VISIT) files.add(1 + Math.floor((STORY_FILES - 1) * random.float() ** 2));
    for (const file of files) {
      const delayMs = file === 0 ? 0 : 200 + 1800 * random.float();
      requests.push({ at: at + delayMs, pop, client: 1000 + visitor, path: `/crowd/${story}/${file}` });
    }
  }
  return loadOf(requests);
}

/** 60 files, such as scores and front pages, that are fresh for 10 s. Every second one changes in each lifetime. */
export function shortLifetimes(recipe: Recipe): Load {
  const random = seededRandom(recipe.seed);
  return loadOf(
    scattered(random, recipe, () => `/short/${zipfRank(random, 61, 0.7)}`),
    (path) => ({ size: sizeOf(path), lifetimeS: 10, changes: /[02468]$/.test(path) }),
  );
}

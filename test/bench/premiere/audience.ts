// The readers and viewers. All chance is drawn before the start, so that each contender gets the same audience.
import { setTimeout as sleep } from 'node:timers/promises';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { arrivals, below, clientAddress, zipfRank } from '../race/loads/load.ts';
import { Browser, type Scene, type Visitor } from './browser.ts';
import {
  CLIP,
  END_MS,
  LIVE,
  PURGES_PER_SECOND,
  SEGMENTS,
  SIGNED_IN,
  startOf,
  VISITS_PER_SECOND,
  WITH_COOKIES,
} from './program.ts';
import {
  ARTICLES,
  articleOf,
  bodyOf,
  CLIP_PATH,
  PLAYLIST,
  partsOf,
  type Site,
  THUMBNAILS,
  thumbnailOf,
} from './site.ts';

/** Time from the last byte of a page to the requests for its parts. */
const PARSE_MS = 50;
const ZIPF = 0.9;
/** The old logs have one visit in `sampled`, because all would be 33 million lines. */
const LOGS = { days: 14, sampled: 1_000 };
const DAY_MS = 86_400_000;

const anyArticle = (random: Random, daysAgo = 0) =>
  articleOf(daysAgo * ARTICLES + zipfRank(random, ARTICLES, ZIPF));
const anyThumbnail = (random: Random) => thumbnailOf(zipfRank(random, THUMBNAILS, ZIPF));

export const reach = ({ now }: Pick<Scene, 'now'>, time: number): Promise<void> =>
  sleep(Math.max(0, time - now()));

/** A page, its parts, and recommendations that its HTML does not name. */
type Reading = readonly [page: string, ...parts: string[]];

function anyReading(random: Random, daysAgo = 0): Reading {
  const page = anyArticle(random, daysAgo);
  return [page, ...partsOf(page), ...[1, 2, 3].map(() => anyThumbnail(random))];
}

async function read(scene: Scene, browser: Browser, [page, ...parts]: Reading): Promise<void> {
  const at = scene.now();
  if (!(await browser.get(page))) return;
  await sleep(PARSE_MS);
  const bodies = await Promise.all(parts.map((path) => browser.get(path)));
  if (bodies.every(Boolean)) scene.pages.push({ at, ms: scene.now() - at });
}

/** Reloads the playlist as RFC 8216 says, and skips segments whose time has passed. Returns how many were late. */
async function watch(scene: Scene, browser: Browser): Promise<number> {
  let [playlist, reloadAt, late] = ['', 0, 0];
  for (const { at, path } of SEGMENTS) {
    const isInTime = () => scene.now() < at + LIVE.behindMs;
    while (isInTime() && !playlist.includes(path)) {
      await reach(scene, reloadAt);
      const began = scene.now();
      playlist = String(await browser.get(PLAYLIST));
      reloadAt = began + LIVE.segmentMs / (playlist.includes(path) ? 1 : 2);
    }
    if (!(isInTime() && (await browser.get(path)) && isInTime())) late += 1;
  }
  return late;
}

/** Plays the visits that begin before `endMs`. Returns how many segments were late for each live viewer. */
export async function playAudience(
  scene: Scene,
  seed: number,
  pops: readonly number[],
  endMs: number,
): Promise<number[]> {
  const random = seededRandom(seed);
  let clients = 0;
  const visit = async <T>(at: number, region: number, site: Site, act: (browser: Browser) => Promise<T>) => {
    const [client, kind] = [++clients, random.float()];
    const user = kind < SIGNED_IN ? `user${client}` : undefined;
    const visitor: Visitor = { region, client, hasCookies: kind < WITH_COOKIES, user };
    if (at >= endMs) return [];
    await reach(scene, at);
    const browser = new Browser(scene, site, visitor);
    return [await act(browser).finally(() => browser.close())];
  };
  const readers = arrivals(random, VISITS_PER_SECOND, END_MS / 1000).map((at) => {
    const reading = anyReading(random);
    return visit(at, below(random, pops.length), 'www', (browser) => read(scene, browser, reading));
  });
  const fans = pops.flatMap((step) =>
    CLIP.viewersMs.map((afterMs) =>
      visit(
        startOf('clip') + 500 + step * CLIP.regionMs + afterMs,
        (seed + step) % pops.length,
        'video',
        (browser) => browser.get(CLIP_PATH),
      ),
    ),
  );
  const viewers = pops.flatMap((region) =>
    Array.from({ length: region === LIVE.region ? LIVE.viewers : LIVE.elsewhere }, () =>
      visit(startOf('live') + LIVE.segmentMs * random.float(), region, 'live', (browser) =>
        watch(scene, browser),
      ),
    ),
  );
  await Promise.all([...readers, ...fans]);
  return (await Promise.all(viewers)).flat();
}

/** Returns the access log of the days before `now`, Unix ms. Each day had its own articles. */
export function oldLog(now: number, pops: readonly number[]): string {
  const random = seededRandom(0);
  const visits = arrivals(random, VISITS_PER_SECOND / LOGS.sampled, (LOGS.days * DAY_MS) / 1000);
  const rows = visits.toReversed().flatMap((agoMs, visit) => {
    const [time, client] = [Math.round(now - agoMs), clientAddress(below(random, pops.length), visit)];
    return anyReading(random, Math.ceil(agoMs / DAY_MS)).map((url) =>
      JSON.stringify({ time, client, method: 'GET', url, status: 200, bytes: bodyOf(url, 1).length }),
    );
  });
  return rows.join('\n');
}

/** Editors change files as often as readers want them. Every tenth is an article. */
export function editsOf(seed: number): { readonly at: number; readonly path: string }[] {
  const random = seededRandom(seed + 1_000);
  return arrivals(random, PURGES_PER_SECOND, END_MS / 1000).map((at, turn) => ({
    at,
    path: turn % 10 === 0 ? anyArticle(random) : anyThumbnail(random),
  }));
}

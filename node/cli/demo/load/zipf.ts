import { type Random, seededRandom } from '../../../../protocol/core/ports/random.ts';
import { type DemoFile, SEGMENT_MS, segmentPath } from './content.ts';
import { below, exponential, itemAt, type Load, type LoadRequest, objectSize } from './load.ts';

const DURATION_MS = 90_000;
const PAGES = 600;
const VISITS_PER_SECOND = 12;
/** Viewers of the live stream in each region. */
const VIEWERS = 8;
const PLAYLIST = '/live/stream.m3u8';
const SEGMENT_BYTES = 150_000;
/** Time at which the live event begins, and the time that viewers take to join, ms. */
const LIVE_MS = 40_000;
const JOIN_MS = 10_000;
/** Times at which clips go viral, ms. They fall into different parts of an epoch. */
const CLIPS_MS = { goal: 54_000, penalty: 67_000, trophy: 80_000 };
const CLIP_BYTES = 400_000;
/** Time after which a clip spreads from its first region to the others, ms. */
const SPREAD_MS = 5_000;
/** The daily rush hour: its start in ms, the maps of each region, and the requests for each map in that hour. */
const RUSH = { fromMs: 35_000, maps: 6, mapBytes: 20_000, requests: 120 };
/** Number of earlier days in the old log. */
const PAST_DAYS = 5;
const HOUR_MS = 3_600_000;

/** Generates a news site with Zipf popularity, a daily rush hour, and a live event with a flash crowd. */
export function zipfLoad(options: {
  readonly seed: number;
  readonly start: number;
  readonly regions: number;
}): Load {
  const { seed, start, regions } = options;
  const site = new NewsSite(seededRandom(seed), start, regions);
  site.addReaders();
  site.addStream();
  for (const [name, afterMs] of Object.entries(CLIPS_MS)) site.addClip(name, afterMs);
  site.addRushHour();
  const end = start + DURATION_MS;
  return {
    name: 'zipf',
    description: 'a news site with a rush hour and a live event',
    start,
    end,
    requests: site.requests.filter(({ at }) => at < end).sort((a, b) => a.at - b.at),
    past: site.past.sort((a, b) => a.at - b.at),
    files: site.files,
    skipped: {},
    scenes: [
      {
        at: start,
        text: `Readers browse a news site. The PoPs start empty, and import ${PAST_DAYS} days of logs of its traffic maps.`,
      },
      {
        at: start + RUSH.fromMs,
        text: 'The daily rush hour begins. Nobody has requested a map today, so only a forecast can have fetched it.',
      },
      {
        at: start + LIVE_MS,
        text: 'A live stream begins. Every segment is new, so no ordinary cache has it.',
      },
      {
        at: start + CLIPS_MS.goal,
        text: 'Clips of the event go viral, first in one region and seconds later in all.',
      },
    ],
  };
}

/** Collects files and requests. Times are ms after the start. */
class NewsSite {
  readonly files = new Map<string, DemoFile>();
  readonly requests: LoadRequest[] = [];
  readonly past: LoadRequest[] = [];
  readonly #random: Random;
  readonly #start: number;
  readonly #regions: number;
  #clients = 0;

  constructor(random: Random, start: number, regions: number) {
    this.#random = random;
    this.#start = start;
    this.#regions = regions;
  }

  /** Each reader opens one page, and loads its images while scrolling. Some leave before the last one. */
  addReaders(): void {
    const random = this.#random;
    const pages = Array.from({ length: PAGES }, () => this.#page());
    for (let ms = 0; ms < DURATION_MS; ms += exponential(random, 1000 / VISITS_PER_SECOND)) {
      // A log-uniform rank follows Zipf's law with exponent 1.
      const { path, images } = itemAt(pages, Math.floor(PAGES ** random.float()) - 1);
      const request = this.#client(below(random, this.#regions));
      request(path, ms);
      let shownMs = ms + 200;
      for (const image of images) {
        request(image, shownMs);
        shownMs += exponential(random, 500);
        if (random.float() < 0.1) break;
      }
    }
  }

  /** Viewers reload the HLS playlist once per segment, and then request the newest segment that it is sure to list. */
  addStream(): void {
    const publishedMs = LIVE_MS - SEGMENT_MS;
    const playlist = { type: 'application/vnd.apple.mpegurl', maxAgeS: 1, isPlaylist: true, publishedMs };
    this.#file({ path: PLAYLIST, size: 256, ...playlist });
    for (let n = 1, ms = publishedMs; ms < DURATION_MS; n += 1, ms += SEGMENT_MS)
      this.#file({ path: segmentPath(n), size: SEGMENT_BYTES, type: 'video/mp2t', publishedMs: ms });
    for (let viewer = 0; viewer < VIEWERS * this.#regions; viewer += 1) {
      const request = this.#client(viewer % this.#regions);
      for (let ms = LIVE_MS + JOIN_MS * this.#random.float(); ms < DURATION_MS; ms += SEGMENT_MS) {
        request(PLAYLIST, ms);
        request(
          segmentPath(1 + Math.floor((ms - 1000 * playlist.maxAgeS - publishedMs) / SEGMENT_MS)),
          ms + 200,
        );
      }
    }
  }

  /** No page links to the clip, so only its requests show that it is popular. */
  addClip(name: string, publishedMs: number): void {
    const path = this.#file({ path: `/clips/${name}.mp4`, size: CLIP_BYTES, type: 'video/mp4', publishedMs });
    const first = below(this.#random, this.#regions);
    for (let region = 0; region < this.#regions; region += 1) {
      const [beginMs, clients] = region === first ? [publishedMs, 80] : [publishedMs + SPREAD_MS, 20];
      for (let n = 0; n < clients; n += 1)
        this.#client(region)(path, beginMs + SPREAD_MS * this.#random.float());
    }
  }

  /** Each region reads its own traffic maps, for the same hour of every day. No page links to them. */
  addRushHour(): void {
    const gapMs = HOUR_MS / RUSH.requests;
    for (let map = 0; map < RUSH.maps * this.#regions; map += 1) {
      const region = map % this.#regions;
      const path = this.#file({
        path: `/maps/${map}.png`,
        size: RUSH.mapBytes,
        type: 'image/png',
        tags: ['maps'],
      });
      for (let daysAgo = 0; daysAgo <= PAST_DAYS; daysAgo += 1) {
        const fromMs = RUSH.fromMs - 24 * HOUR_MS * daysAgo;
        for (let ms = exponential(this.#random, gapMs); ms < HOUR_MS; ms += exponential(this.#random, gapMs))
          this.#client(region, daysAgo === 0 ? this.requests : this.past)(path, fromMs + ms);
      }
    }
  }

  #page(): { path: string; images: string[] } {
    const random = this.#random;
    const name = () => random.uint32().toString(36);
    const tags = [`story-${name()}`];
    const images = Array.from({ length: 1 + below(random, 5) }, () =>
      this.#file({
        path: `/images/${name()}.jpg`,
        size: objectSize(random, 30_000, 1, 500_000),
        type: 'image/jpeg',
        tags,
      }),
    );
    const size = 1_000 + objectSize(random, 12_000, 0.7, 200_000);
    return {
      path: this.#file({ path: `/news/${name()}.html`, size, type: 'text/html', tags, images }),
      images,
    };
  }

  #file(file: Pick<DemoFile, 'path' | 'size' | 'type'> & Partial<DemoFile>): string {
    this.files.set(file.path, { tags: ['event'], maxAgeS: 86_400, ...file });
    return file.path;
  }

  /** Returns a function that adds requests of a new client. */
  #client(region: number, log: LoadRequest[] = this.requests): (path: string, ms: number) => void {
    const client = this.#clients++;
    return (path, ms) => void log.push({ at: this.#start + Math.round(ms), region, client, path });
  }
}

// A publisher with articles, an archive of thumbnails, clips and a live stream.
import { bodyOf as noiseOf, sizeOf } from '../race/loads/load.ts';
import type { Stock } from './prefill.ts';
import { CLIP, LIVE } from './program.ts';

export const SITES = ['www', 'video', 'live'] as const;
export type Site = (typeof SITES)[number];
export const hostOf = (site: Site): string => `${site}.example.net`;
export const zoneOf = (site: Site): string => `${site}.cdn.test`;

export const ARTICLES = 300;
export const FEED = '/feed.xml';
export const CLIP_PATH = '/clips/trailer.mp4';
export const PLAYLIST = '/stream/index.m3u8';
/** The header that the changed rule adds to images. */
export const RULE = { folder: '/images/', name: 'x-robots-tag', value: 'noindex' };

/** Each store starts with the most popular thumbnails, and with as many others that only it has. */
const STORED = 130_000;
const STRIPES = 7;
export const THUMBNAILS = (STORED / 2) * (1 + STRIPES);
const [THUMBNAIL_BYTES, PAGE_BYTES] = [3_000, 20_000];

export const articleOf = (rank: number): string => `/articles/${rank}`;
/** The articles of the day. They appear when the warm-up begins. */
export const NEW_ARTICLES = Array.from({ length: ARTICLES }, (_, rank) => articleOf(rank));
export const thumbnailOf = (rank: number): string => `/archive/${String(rank).padStart(7, '0')}.jpg`;
export const isPage = (path: string): boolean => path.startsWith('/articles/');
export const isVideo = (path: string): boolean => path === CLIP_PATH || path.startsWith('/stream/');
export const isThumbnail = (path: string): boolean => path.startsWith('/archive/');

export const stockOf = (store: number): Stock => ({
  files: STORED,
  pathOf: (at) => thumbnailOf(at < STORED / 2 ? STORED / 2 + at * STRIPES + store : at - STORED / 2),
  bodyOf: (path) => bodyOf(path, 1),
});

/** Whether a store starts with a file. */
export function isStocked(path: string, store: number): boolean {
  const rank = Number(/\d+/.exec(path)?.[0]);
  return isThumbnail(path) && (rank < STORED / 2 || (rank - STORED / 2) % STRIPES === store);
}

export const partsOf = (page: string): string[] => [
  '/assets/site.woff2',
  '/assets/logo.png',
  ...[1, 2, 3].map((image) => `${RULE.folder}${page.split('/')[2]}-${image}.jpg`),
];

export function feedOf(pages: readonly string[]): Buffer {
  const items = pages.map((page) => `<item><link>http://${hostOf('www')}${page}</link></item>`);
  return Buffer.from(`<?xml version="1.0"?><rss version="2.0"><channel>${items.join('')}</channel></rss>`);
}

/** A page has the name of a signed-in `user`. */
export function bodyOf(path: string, version: number, user = ''): Buffer {
  if (isPage(path)) {
    const [font, ...images] = partsOf(path);
    const tags = images.map((image) => `<img src="${image}">`).join('');
    const html = `<!doctype html><link rel="preload" as="font" href="${font}"><h1>${version} ${user}</h1>${tags}`;
    return Buffer.from(html.padEnd(PAGE_BYTES, 'text '));
  }
  if (isThumbnail(path)) return noiseOf(path, { size: THUMBNAIL_BYTES }, version);
  if (path === CLIP_PATH) return noiseOf(path, { size: CLIP.bytes }, version);
  return noiseOf(path, { size: path.endsWith('.ts') ? LIVE.segmentBytes : sizeOf(path, 30_000, 1) }, version);
}

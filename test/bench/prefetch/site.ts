import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';

export const PAGES = 40;
export const SEGMENTS = 20;
export const SEGMENT_MS = 2_000;
const IMAGES_PER_PAGE = 8;
const ORIGIN_MS = 100;
const TEXT_TYPES: Record<string, string> = {
  '.html': 'text/html',
  '.css': 'text/css',
  '.m3u8': 'application/vnd.apple.mpegurl',
  '.mpd': 'application/dash+xml',
};
const HLS = '-c copy -f hls -hls_time 2';
const DASH = '-c copy -f dash -seg_duration 2';

/** The files of a page. No element matches the CSS rule with the image `unused`. */
export function pageOf(number: number) {
  const [background = '', unused = '', ...images] = Array.from(
    { length: IMAGES_PER_PAGE },
    (_, index) => `/images/${number * IMAGES_PER_PAGE + index + 1}.jpg`,
  );
  return { html: `/${number}.html`, css: `/${number}.css`, background, unused, images };
}

export const dashSegment = (stream: number, number: number): string =>
  `chunk-stream${stream}-${String(number).padStart(5, '0')}.m4s`;

const argumentsOf = (line: string) => `-v error -nostdin ${line}`.split(' ');

/** Writes pages, images and a film in HLS and DASH. */
export function buildSite(cwd: string): void {
  const ffmpeg = (line: string) => execFileSync('ffmpeg', argumentsOf(line), { cwd });
  for (const name of ['images', 'hls', 'dash']) mkdirSync(join(cwd, name));
  const picture = '-f lavfi -i testsrc2=size=640x360:rate=25';
  ffmpeg(`${picture} -frames:v ${PAGES * IMAGES_PER_PAGE} -q:v 3 images/%d.jpg`);
  ffmpeg(
    `${picture} -f lavfi -i sine -t ${(SEGMENTS * SEGMENT_MS) / 1000} -preset ultrafast -g 50 -b:v 800k film.mp4`,
  );
  ffmpeg(`-i film.mp4 ${HLS} -hls_playlist_type vod -master_pl_name master.m3u8 hls/index.m3u8`);
  ffmpeg(`-i film.mp4 ${DASH} dash/index.mpd`);
  for (let number = 0; number < PAGES; number += 1) {
    const { html, css, background, unused, images } = pageOf(number);
    const body = images.map((image) => `<figure><img src="${image}" alt=""></figure>`).join('\n');
    writeFileSync(
      join(cwd, html),
      `<!doctype html><title>${number}</title><link rel="stylesheet" href="${css}">${body}`,
    );
    writeFileSync(
      join(cwd, css),
      `body { background: url(${background}) } .ad { background: url(${unused}) }`,
    );
  }
}

/** Streams the film in real time to `live/`, in HLS and DASH. */
export function startLive(cwd: string): ChildProcess {
  rmSync(join(cwd, 'live'), { recursive: true, force: true });
  mkdirSync(join(cwd, 'live'));
  const outputs = `-an ${HLS} live/index.m3u8 -an ${DASH} -window_size 5 live/index.mpd`;
  return spawn('ffmpeg', argumentsOf(`-re -stream_loop 4 -i film.mp4 ${outputs}`), { cwd, stdio: 'inherit' });
}

/** Serves the site with a delay, and text with gzip. `/film-N/` is an alias of `/`, which gives a film new URLs. */
export async function serveSite(directory: string) {
  const sent: { path: string; bytes: number }[] = [];
  const server = createServer(async ({ url: path = '' }, response) => {
    await sleep(ORIGIN_MS);
    const file = await readFile(join(directory, path.replace(/^\/film-\d+/, ''))).catch(() => undefined);
    const type = TEXT_TYPES[extname(path)];
    const body = file && type ? gzipSync(file) : file;
    sent.push({ path, bytes: body?.length ?? 0 });
    if (!body) return void response.writeHead(404).end();
    response.setHeader('cache-control', `max-age=${type && path.startsWith('/live/') ? 1 : 3600}`);
    if (type) response.setHeader('content-type', type).setHeader('content-encoding', 'gzip');
    response.end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { server, sent, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

import { cpSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { presage } from '../../support/command.ts';
import { installed } from '../../support/programs.ts';
import { begin, encodeRenditions } from './programs/ffmpeg.ts';
import { startNginx } from './programs/nginx.ts';
import type { Relay } from './relay.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

const POPS = [0, 1, 2];
const PATIENTLY = { timeout: 60_000, interval: 200 };
const HLS = [
  ...'-f hls -hls_time 2 -hls_playlist_type vod -master_pl_name film.m3u8 -var_stream_map'.split(' '),
  'v:0,agroup:sound v:1,agroup:sound a:0,agroup:sound',
];
const DASH = '-f dash -seg_duration 2'.split(' ');
/** The first playlist of each film, and the options that write it. */
const FILMS = {
  'hls/film.m3u8': [...HLS, '%v.m3u8'],
  'hls-ranges/film.m3u8': [...HLS, '-hls_segment_type', 'fmp4', '-hls_flags', 'single_file', '%v.m3u8'],
  'dash/film.mpd': [...DASH, 'film.mpd'],
  'dash-ranges/film.mpd': [...DASH, '-single_file', '1', 'film.mpd'],
};
/** The origin compresses the manifests of DASH, and ffmpeg accepts no content coding. */
const GZIP = 'location ~ [.]mpd$ { gzip on; gzip_vary on; gzip_types *; }';
const folderOf = (film: string) => film.slice(0, film.indexOf('/'));

describe.runIf(installed('ffmpeg', 'nginx'))('a premiere at three PoPs', { timeout: 300_000 }, () => {
  const stage = new Stage();
  let root: string;
  let site: Site;
  let viewer: Relay;
  beforeAll(async () => {
    root = stage.folder('video');
    for (const [film, output] of Object.entries(FILMS)) {
      const folder = join(root, 'announced', folderOf(film));
      mkdirSync(folder, { recursive: true });
      await encodeRenditions(stage, folder, output);
    }
    cpSync(join(root, 'announced'), join(root, 'preloaded'), { recursive: true });
    // The playlists outlast this test also on a slow machine. The simulator tests their renewal.
    const port = await startNginx(stage, `root ${root}; expires 1h; ${GZIP}`);
    site = await Site.start(stage, { port, pops: POPS.length, toml: 'preset = "vod"\ncors.origins = ["*"]' });
    viewer = await site.visitor();
  }, 300_000);
  afterAll(() => stage.close());

  const run = (...args: string[]) => presage([...args, '--data-dir', site.cluster.pops[0]!.dataDir]);

  /** Plays the start of all films at each PoP, and returns the requests that were no hits. */
  async function missesOfFirstViewers(folder: string): Promise<string[]> {
    const before = viewer.requests.length;
    for (const pop of POPS) {
      site.move(viewer, pop);
      await Promise.all(Object.keys(FILMS).map((film) => begin(stage, `${viewer.url}/${folder}/${film}`)));
    }
    const answered = viewer.requests.slice(before).filter(({ response }) => response);
    expect(answered.length).toBeGreaterThan(POPS.length * Object.keys(FILMS).length * 4);
    return answered
      .map(({ target, response }) => `${target} ${response?.status} ${response?.headers['cache-status']}`)
      .filter((line) => !/ 20[06] .*; hit/.test(line));
  }

  it('has the start of each rendition after `announce`, and not the rest', async () => {
    for (const film of Object.keys(FILMS)) {
      const { out, err } = await run('announce', `${viewer.url}/announced/${film}`, '--at', '+1m');
      expect([out, err]).toEqual([expect.stringContaining('files with the start of each rendition'), '']);
    }
    const readyAt = async () =>
      (await site.cluster.pops[1]!.rpc<Result<'announce.list'>>('announce.list')).announcements.map(
        (one) => one.readyAt,
      );
    await expect.poll(readyAt, PATIENTLY).toEqual(Object.keys(FILMS).map(() => POPS.length));
    const segments = site.origin.requests.flatMap(({ target }) => /hls\/.*\.ts$/.exec(target) ?? []);
    expect(new Set(segments).size).toBe(3 * 3);
    expect(await missesOfFirstViewers('announced')).toEqual([]);
  });

  it('has the whole film after `preload --segments`, and counts its first hits', async () => {
    for (const film of Object.keys(FILMS)) {
      const url = `${viewer.url}/preloaded/${film}`;
      expect((await run('preload', url, '--dry-run')).out).toMatch(/^1 file.*add --segments/s);
      const files =
        readdirSync(join(root, 'preloaded', folderOf(film))).length + Number(film.endsWith('.mpd'));
      expect(await run('preload', url, '--segments', '--wait')).toMatchObject({
        code: 0,
        out: expect.stringMatching(new RegExp(`^${files} files`)),
      });
    }
    expect(await missesOfFirstViewers('preloaded')).toEqual([]);
    await expect
      .poll(async () => (await run('gain')).out, PATIENTLY)
      .toMatch(/Preloads made \d+ first requests a hit/);
  });
});

import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { afterEach, describe, expect, it } from 'vitest';
import { http, until } from '../../e2e/daemon.ts';
import { launchBrowser } from '../../support/browser.ts';
import { freePort } from '../../support/ports.ts';
import { installed, NPM_PACKAGES } from '../../support/programs.ts';
import { parseMetrics, scrape } from '../../support/prometheus-text.ts';
import { isMarked } from './harness/messages.ts';
import { startEncoder } from './programs/ffmpeg.ts';
import { startNginx } from './programs/nginx.ts';
import { Site } from './site.ts';
import { Stage, writeFiles } from './stage.ts';
import type { Message } from './tap.ts';

const POPS = [0, 1, 2];
const PLAYERS = {
  'hls.js': {
    library: 'hls.js/dist/hls.min.js',
    script: `const hls = new Hls();
      hls.on(Hls.Events.ERROR, (_, error) => error.fatal && failures.push(error.details));
      hls.loadSource(source);
      hls.attachMedia(video);`,
  },
  'dash.js': {
    library: 'dashjs/dist/modern/umd/dash.all.min.js',
    script: `const dash = dashjs.MediaPlayer().create();
      dash.on('error', ({ error }) => failures.push(error.message));
      dash.updateSettings({ streaming: { utcSynchronization: { enabled: false }, delay: { liveDelay: 4 } } });
      dash.initialize(video, source, true);`,
  },
};

const isFromSecondOfChange = (headers: Message['headers'] = {}) => headers['last-modified'] === headers.date;

describe.runIf(installed('ffmpeg', 'nginx', 'chromium', 'mediamtx'))('A live stream on three PoPs', () => {
  const stage = new Stage();
  afterEach(() => stage.close());

  const framesOf = (page: Page) => page.evaluate<number>('video.getVideoPlaybackQuality().totalVideoFrames');

  /** Waits until each page has shown ten more seconds. */
  async function watch(pages: readonly Page[]): Promise<void> {
    const before = await Promise.all(pages.map(framesOf));
    for (const [at, page] of pages.entries()) {
      await until('the player shows more frames', async () => (await framesOf(page)) > before[at]! + 100);
      expect(await page.evaluate('failures')).toEqual([]);
    }
  }

  /** Plays a stream at each PoP, with cookies, and kills a parent. Returns what the origin got before that. */
  async function play(name: keyof typeof PLAYERS, root: string, source: string, directives = '') {
    const { library, script } = PLAYERS[name];
    copyFileSync(join(NPM_PACKAGES, library), join(root, 'player.js'));
    writeFiles(root, {
      'index.html': `<video id="video" muted autoplay></video><script src="player.js"></script>
        <script>document.cookie = '_ga=1'; const failures = [], source = '${source}'; ${script}</script>`,
    });
    const port = await startNginx(stage, `root ${root}; ${directives}`);
    const toml = 'preset = "hls"\nrules = [{ path = ["*.m3u8"], stripCookies = true }]';
    const site = await Site.start(stage, { port, pops: POPS.length, toml, roundTripMs: 40 });
    await until(
      'the stream has begun',
      async () => (await http({ url: site.origin.url + source })).status === 200,
    );
    const visitors = await Promise.all(POPS.map((pop) => site.visitor(pop)));
    const pages = await Promise.all(
      visitors.map(async ({ host }) => {
        const browser = await launchBrowser([`--host-resolver-rules=MAP live.test ${host}, MAP * ~NOTFOUND`]);
        stage.defer(() => browser.close());
        const page = await browser.newPage();
        await page.goto('http://live.test/');
        return page;
      }),
    );
    await watch(pages);
    const since = { requests: site.origin.requests.length, repeats: await site.repeats() };
    await watch(pages);
    const fetches = await site.fetches(since);

    // On one machine, each PoP is the parent of a third of the segments.
    const parent = site.cluster.pops[2]!;
    const served = [...parseMetrics(await scrape(parent))].filter(([series]) =>
      /"shield",side="answered"/.test(series),
    );
    expect(served).not.toEqual([]);
    site.move(visitors[2]!, 0);
    await parent.stop('SIGKILL');
    await watch(pages);
    await watch(pages);
    /**
     * The mean number of requests for each URL that matches. A response from the second of its file's last change counts
     * as another URL, because no 304 can renew it.
     */
    return (pattern: RegExp) => {
      const targets = fetches
        .filter(({ target, headers }) => pattern.test(target) && !headers['if-none-match'])
        // A player that has stalled asks for what the origin has dropped, and each client gets its own error.
        .filter((one) => isMarked(one) || (one.response?.status ?? 0) < 400)
        .map(({ target, response }) => [target, isFromSecondOfChange(response?.headers)].join());
      return targets.length / new Set(targets).size;
    };
  }

  it.each([
    ['hls.js', 'index.m3u8', '-f hls -hls_time 1 -hls_list_size 20 -hls_flags temp_file'],
    ['dash.js', 'index.mpd', '-f dash -seg_duration 1 -window_size 20'],
  ] as const)('plays in %s, and survives the death of a parent', async (player, index, format) => {
    const root = stage.folder('live');
    startEncoder(stage, `${format} ${join(root, index)}`);
    const requestsFor = await play(player, root, `/${index}`);
    expect(requestsFor(/\.(ts|m4s)$/)).toBeLessThanOrEqual(1.15);
  });

  it('plays with low latency, and its blocking reloads collapse', async () => {
    const [root, rtmp, hls] = [stage.folder('live'), await freePort(), await freePort()];
    const settings = {
      rtsp: false,
      webrtc: false,
      srt: false,
      hlsAlwaysRemux: true,
      hlsPartDuration: '600ms',
      paths: { live: {} },
    };
    writeFiles(root, {
      'mediamtx.yml': JSON.stringify({
        ...settings,
        rtmpAddress: `127.0.0.1:${rtmp}`,
        hlsAddress: `127.0.0.1:${hls}`,
      }),
    });
    await stage.serve(hls, 'mediamtx', [join(root, 'mediamtx.yml')]);
    startEncoder(stage, `-f flv rtmp://127.0.0.1:${rtmp}/live`);
    // MediaMTX forbids the sharing of playlists, so the operator removes that header.
    const proxy = `location /live/ { proxy_pass http://127.0.0.1:${hls}; proxy_hide_header Cache-Control;
      if ($arg__HLS_msn) { expires 6s; } }`;
    const requestsFor = await play('hls.js', root, '/live/index.m3u8', proxy);
    expect(requestsFor(/_HLS_msn=/)).toBeLessThanOrEqual(1.15);
    // A player that has fallen behind loads whole segments.
    expect(requestsFor(/_(part|seg)\d+\.mp4/)).toBeLessThanOrEqual(1.15);
  });
});

import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { basename, join } from 'node:path';
import { brotliCompressSync, gzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { launchBrowser } from '../../support/browser.ts';
import { presage } from '../../support/command.ts';
import { freePort } from '../../support/ports.ts';
import { installed, NPM_PACKAGES } from '../../support/programs.ts';
import { parseMetrics, scrape } from '../../support/prometheus-text.ts';
import { selfSigned } from '../../support/self-signed.ts';
import { encodeOnDemand } from './programs/ffmpeg.ts';
import { Stage } from './stage.ts';

const PATIENTLY = { timeout: 60_000, interval: 200 };
const SCHEMES = ['https', 'http'] as const;
const PAGE = `<video id="video" muted autoplay></video><script src="/hls.js"></script><script>
  const hls = new Hls();
  hls.loadSource(location.search.slice(1));
  hls.attachMedia(video);</script>`;

describe.runIf(installed('ffmpeg', 'chromium', 'openssl'))(
  'the first viewers at a PoP',
  { timeout: 200_000 },
  () => {
    const stage = new Stage();
    let cluster: TestCluster;
    let player: number;
    let ports: Record<(typeof SCHEMES)[number], number>[];

    beforeAll(async () => {
      const root = stage.folder('film');
      await encodeOnDemand(stage, root, { color: 'red', seconds: 3 });
      // Like a bucket, the origin mentions CORS only to a request with Origin. Every folder has the same film.
      const origin = createServer(({ url = '', headers }, response) => {
        const body = readFileSync(join(root, basename(url)));
        const cors = headers.origin ? { 'access-control-allow-origin': headers.origin, vary: 'Origin' } : {};
        const coding = ['br', 'gzip'].find(
          (one) => url.endsWith('.m3u8') && headers['accept-encoding']?.includes(one),
        );
        const sent = coding ? (coding === 'br' ? brotliCompressSync : gzipSync)(body) : body;
        const coded = coding && { 'content-encoding': coding };
        response.writeHead(200, { ...cors, ...coded, 'content-length': sent.length }).end(sent);
      });
      player = await stage.listen(
        createServer(({ url }, response) =>
          url === '/hls.js'
            ? response.end(readFileSync(join(NPM_PACKAGES, 'hls.js/dist/hls.min.js')))
            : response.writeHead(200, { 'content-type': 'text/html' }).end(PAGE),
        ),
      );
      const { certificate, key } = selfSigned(stage.folder('tls'), ['video.test']);
      ports = await Promise.all(
        [0, 1].map(async () => ({ http: await freePort(), https: await freePort() })),
      );
      cluster = await startCluster(stage.folder('cluster'), 2, {
        origin: `http://127.0.0.1:${await stage.listen(origin)}`,
        site: 'preset = "vod"\nrules = [{ path = ["/cors/*"], cors.origins = ["http://player.test"] }]',
        flags: (pop) => [
          ...SCHEMES.flatMap((scheme) => ['--http', `${scheme}://127.0.0.1:${ports[pop]![scheme]}`]),
          ...['--http-tls-certificate', certificate, '--http-tls-key', key],
        ],
      });
      stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
      await cluster.meshed();
    }, 200_000);
    afterAll(() => stage.close());

    const run = (...args: string[]) => presage([...args, '--data-dir', cluster.pops[0]!.dataDir]);

    /** Announces a film at the first PoP, and returns the warnings once both are ready. */
    async function announce(url: string): Promise<string> {
      const { err } = await run('announce', url, '--at', '+1m');
      const readyAt = async () =>
        (await cluster.pops[0]!.rpc<Result<'announce.list'>>('announce.list')).announcements.find(({ key }) =>
          url.endsWith(key),
        )?.readyAt;
      await expect.poll(readyAt, PATIENTLY).toBe(2);
      return err;
    }

    /** Plays a film at the second PoP, and returns whether each of its files was a hit. */
    async function inChromium(url: string): Promise<boolean[]> {
      const { http, https } = ports[1]!;
      const rules = [
        `video.test:80 127.0.0.1:${http}`,
        `video.test:443 127.0.0.1:${https}`,
        `player.test 127.0.0.1:${player}`,
        '* ~NOTFOUND',
      ];
      const browser = await launchBrowser([
        `--host-resolver-rules=${rules.map((rule) => `MAP ${rule}`).join(', ')}`,
        '--ignore-certificate-errors',
      ]);
      try {
        const page = await browser.newPage();
        const statuses: Promise<string | null>[] = [];
        page.on('response', (response) => {
          if (new URL(response.url()).host === 'video.test')
            statuses.push(response.headerValue('cache-status'));
        });
        await page.goto(`http://player.test/?${url}`);
        await page.waitForFunction('video.ended', null, { timeout: 90_000 });
        return (await Promise.all(statuses)).map((status) => /; hit/.test(status ?? ''));
      } finally {
        await browser.close();
      }
    }

    async function counts(): Promise<{ hits: number; others: number }> {
      const series = [...parseMetrics(await scrape(cluster.pops[1]!))].filter(([name]) =>
        name.startsWith('http_requests_total'),
      );
      const sum = (isHit: boolean) =>
        series.reduce((all, [name, count]) => all + (name.includes('cache="hit"') === isHit ? count : 0), 0);
      return { hits: sum(true), others: sum(false) };
    }

    // HTTPS comes first, so that it meets a PoP that has had no client at all.
    it.each(SCHEMES)('get only hits over %s, in a player on another host and in ffmpeg', async (scheme) => {
      const path = `/cors/${scheme}/index.m3u8`;
      expect(await announce(`${scheme}://video.test${path}`)).toBe('');
      const before = await counts();
      expect(await inChromium(`${scheme}://video.test${path}`)).toEqual([true, true, true, true]);
      const input = [
        '-headers',
        'Host: video.test\r\n',
        '-i',
        `${scheme}://127.0.0.1:${ports[1]![scheme]}${path}`,
      ];
      await stage.run('ffmpeg', ['-nostdin', '-loglevel', 'error', ...input, '-f', 'null', '-']);
      await expect.poll(counts, PATIENTLY).toEqual({ hits: before.hits + 8, others: 0 });
    });

    it('miss without `cors` in a player on another host, as `announce` and its list have said', async () => {
      const url = 'https://video.test/plain/index.m3u8';
      const warning = /players on another host will miss.*`cors`/;
      expect(await announce(url)).toMatch(warning);
      expect((await run('announce', 'list')).out).toMatch(warning);
      expect(await inChromium(url)).toContain(false);
    });
  },
);

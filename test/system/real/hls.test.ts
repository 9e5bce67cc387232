import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http, until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { broadcast, encodeOnDemand, FRAMES_PER_SECOND, play } from './programs/ffmpeg.ts';
import { startNginx } from './programs/nginx.ts';
import type { Relay } from './relay.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

const POPS = [0, 1, 2];
const SEGMENTS = 30;

describe.runIf(installed('ffmpeg', 'nginx'))('HLS from stock nginx on three PoPs', () => {
  const stage = new Stage();
  let root: string;
  let site: Site;
  beforeAll(async () => {
    root = stage.folder('video');
    mkdirSync(join(root, 'film'));
    await encodeOnDemand(stage, join(root, 'film'), { color: 'red', seconds: SEGMENTS });
    const port = await startNginx(stage, `root ${root};`);
    site = await Site.start(stage, { port, pops: POPS.length, epoch: '2s' });
  });
  afterAll(() => stage.close());

  const watchFilm = async ({ url }: Relay) =>
    expect(await play(stage, `${url}/film/index.m3u8`)).toEqual({ red: SEGMENTS * FRAMES_PER_SECOND });

  it('advises the preset', async () => {
    const visitor = await site.visitor();
    await watchFilm(visitor);
    await watchFilm(visitor);
    expect(await site.advisedPresets()).toEqual(['hls']);
    await site.adopt('hls', 'rules = [{ path = ["/film/*.ts"], lifetime = "1h" }]');
  });

  it('serves all segments on demand as hits, and fetches them once for the cluster', async () => {
    const { second, elsewhere } = await site.runs('HLS, preset', watchFilm);
    expect(second.clients).toBe(SEGMENTS + 1);
    expect(second.hits).toBeGreaterThanOrEqual(SEGMENTS);
    expect(second.listing + elsewhere.listing).not.toContain('.ts');
  });

  it('plays every frame of a live stream at every PoP, also after restarts of the encoder', async () => {
    const folder = join(root, 'live');
    const visitors = await Promise.all(POPS.map((pop) => site.visitor(pop)));
    const awaitStatus = ({ url }: Relay, file: string, status: number) =>
      until(
        `${file} has status ${status}`,
        async () => (await http({ url: `${url}/live/${file}` })).status === status,
      );
    const watch = (seconds?: number) =>
      Promise.all(
        visitors.map(async (visitor) => {
          await awaitStatus(visitor, 'index.m3u8', 200);
          return play(stage, `${visitor.url}/live/index.m3u8`, seconds);
        }),
      );

    mkdirSync(folder);
    const [before] = await Promise.all([
      watch(3),
      broadcast(stage, folder, { color: 'red', seconds: 5 }, 'omit_endlist'),
    ]);
    expect(before).toEqual(POPS.map(() => ({ red: 3 * FRAMES_PER_SECOND })));

    // The first restart uses the same names again. The second one continues the playlist, while the viewers stay.
    const names = readdirSync(folder);
    rmSync(folder, { recursive: true });
    // Each file expires at its own time.
    for (const name of names) for (const visitor of visitors) await awaitStatus(visitor, name, 404);
    mkdirSync(folder);
    const restarts = async () => {
      await broadcast(stage, folder, { color: 'blue', seconds: 4 }, 'omit_endlist');
      await broadcast(stage, folder, { color: 'green', seconds: 3 }, 'append_list');
    };
    const [after] = await Promise.all([watch(), restarts()]);
    expect(after).toEqual(POPS.map(() => ({ blue: 4 * FRAMES_PER_SECOND, green: 3 * FRAMES_PER_SECOND })));
  });
});

/** Takes screenshots of the dashboard of five real PoPs, with daily peaks, a flash crowd, purges, a drained PoP and a lost one. */
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { DemoClients } from '../../node/cli/demo/cluster/clients.ts';
import { DemoCluster } from '../../node/cli/demo/cluster/cluster.ts';
import { ORIGIN_PACE, startOrigin } from '../../node/cli/demo/cluster/origin.ts';
import { demandTime, pause, play } from '../../node/cli/demo/cluster/player.ts';
import { DemoResolver } from '../../node/cli/demo/cluster/resolver.ts';
import { below, DEMO_HOST, itemAt, type Load, type LoadRequest } from '../../node/cli/demo/load/load.ts';
import { placeAt } from '../../node/cli/demo/load/places.ts';
import { zipfLoad } from '../../node/cli/demo/load/zipf.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { launchBrowser, openView } from '../support/browser.ts';

const POPS = 5;
const CLIP = '/clips/goal.mp4';
const RELEASE = '/clips/trophy.mp4';
const SIZES = { desktop: { width: 1360, height: 900 }, phone: { width: 390, height: 844 } };
/** The load lasts longer than the story, so that it still runs during the screenshots. */
const LOAD_MS = 360_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** Speed of the demand clock. The story covers six hours. */
const SPEED = 120;
/** In demand time. With steps of an hour, the chart of a forecast would miss most of a peak of four. */
const EPOCH_MS = 10 * 60_000;
const PAST_DAYS = 5;
/** The hour after the start at which the evening of each region begins. */
const EVENINGS = [1, 4, 19, 12, 9];
/** Programs and viewers of one evening in one region. A daily cycle is learned from 24 requests a day for a file. */
const PROGRAMS = 20;
const VIEWERS = 900;

const { positionals } = parseArgs({ allowPositionals: true });
const [directory] = positionals;
if (directory === undefined) {
  console.error('usage: npm run screenshots -- DIRECTORY');
  process.exit(2);
}

/**
 * Each day has the readers of the demo's news site, and in each region an evening at which people open that region's programs.
 * The PoPs import the earlier days. Late in the run, a clip spreads from region to region, which no history shows.
 */
function createLoad(start: number): Load {
  const random = seededRandom(1);
  const site = zipfLoad({ seed: 1, start: 0, regions: POPS });
  const files = new Map(site.files);
  const readers = site.requests.filter(
    ({ path }) => path.startsWith('/news/') || path.startsWith('/images/'),
  );
  const all: LoadRequest[] = [];
  const add = (at: number, region: number, path: string) =>
    all.push({ at: start + Math.round(at), region, client: all.length % 5_000, path });
  for (let day = -PAST_DAYS; day * DAY_MS < SPEED * LOAD_MS; day += 1) {
    for (const { region, path } of readers)
      if (random.float() < 0.15) add((day + random.float()) * DAY_MS, region, path);
    for (const [region, hour] of EVENINGS.entries())
      for (let viewer = 0; viewer < VIEWERS; viewer += 1) {
        const path = `/programs/${placeAt(region).region}-${1 + below(random, PROGRAMS)}.mp4`;
        files.set(path, { path, size: 60_000, type: 'video/mp4', tags: [], maxAgeS: 86_400 });
        add(day * DAY_MS + (hour + 2 * random.float() + 2 * random.float()) * HOUR_MS, region, path);
      }
  }
  for (let region = 0; region < POPS; region += 1)
    for (let ms = 120_000 + 10_000 * region; ms < LOAD_MS; ms += region === 0 ? 400 : 800)
      add(SPEED * ms, region, CLIP);
  all.sort((a, b) => a.at - b.at);
  const [past, requests] = [all.filter(({ at }) => at < start), all.filter(({ at }) => at >= start)];
  return { ...site, start, end: start + SPEED * LOAD_MS, files, past, requests };
}

async function tellStory({ pops }: DemoCluster): Promise<void> {
  const rpc = rpcClient(join(itemAt(pops, 0).options.directory, 'data'));
  await pause(110_000);
  await rpc.call('purge', { prefix: `${DEMO_HOST}/shop/` });
  await rpc.call('announce', { url: DEMO_HOST + RELEASE, at: Date.now() + 540_000, expect: 50_000 });
  await pause(20_000);
  await rpc.call('purge', { url: `${DEMO_HOST}/live/scores.json` });
  await rpc.call('drain', { pop: 'us-west', reason: 'Kernel upgrade', forMs: 1_800_000, wait: false });
  await pause(30_000);
  await itemAt(pops, POPS - 1).kill();
  await pause(10_000);
  await rpc.call('purge', { tag: 'results' });
  await pause(20_000);
}

async function takeScreenshots(link: string, into: string): Promise<void> {
  const views = {
    cluster: '#/',
    resource: `#/resource/${DEMO_HOST}${CLIP}`,
    pop: '#/pop/oceania',
    purges: '#/purges',
  };
  await using browser = await launchBrowser();
  const page = await browser.newPage();
  await page.goto(link);
  for (const [view, address] of Object.entries(views)) {
    await openView(page, address);
    for (const [size, viewport] of Object.entries(SIZES)) {
      await page.setViewportSize(viewport);
      for (const colorScheme of ['light', 'dark'] as const) {
        const path = join(into, `${view}-${size}-${colorScheme}.png`);
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path, fullPage: true });
        console.log(path);
      }
    }
  }
}

// The run starts at a whole hour of demand time, half a minute from now.
const start = HOUR_MS * Math.floor(Date.now() / HOUR_MS);
const time = demandTime(start, Date.now() + 30_000, SPEED);
const load = createLoad(start);
const origin = startOrigin({ seed: 1, pace: ORIGIN_PACE, files: [...load.files.values()] });
const originPort = await origin.remote.listen('127.0.0.1');
const cluster = await DemoCluster.prepare(
  {
    pops: POPS,
    originPort,
    time,
    epochMs: EPOCH_MS / SPEED,
    storageBytes: 64 << 20,
    agree: true,
  },
  { onEvent: () => undefined },
);
process.on('exit', () => {
  for (const pop of cluster.pops) pop.abandon();
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(130));

const done = new AbortController();
const servers = cluster.pops.map(({ options }) => ({ address: '127.0.0.1', port: options.ports.dns }));
const resolvers = servers.map(() => new DemoResolver(servers));
const ports = new Map(cluster.pops.map(({ address, options }) => [address, options.ports.http]));
const clients = new DemoClients({ ports }, { resolvers });
try {
  await Promise.all([cluster.start(done.signal), ...resolvers.map((resolver) => resolver.open())]);
  const link = await itemAt(cluster.pops, 0).dashboardLink();
  console.error(`The cluster runs for three minutes: ${link}`);
  await origin.remote.begin(1);
  void play(load.requests, time, clients, {
    onResult: () => undefined,
    signal: done.signal,
  });
  await Promise.all([itemAt(cluster.pops, 0).ingest(load), tellStory(cluster)]);
  await takeScreenshots(link, directory);
} finally {
  done.abort();
  await Promise.all([origin.terminate(), ...cluster.pops.map((pop) => pop.kill())]);
  clients.close();
  for (const resolver of resolvers) resolver.close();
  await cluster.remove();
}

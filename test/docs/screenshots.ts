/** Takes screenshots of the dashboard of five real PoPs, with a flash crowd, purges, a drained PoP and a lost one. */
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { DemoClients } from '../../node/cli/demo/cluster/clients.ts';
import { DemoCluster } from '../../node/cli/demo/cluster/cluster.ts';
import { ORIGIN_PACE, startOrigin } from '../../node/cli/demo/cluster/origin.ts';
import { demandTime, pause, play } from '../../node/cli/demo/cluster/player.ts';
import { DemoResolver } from '../../node/cli/demo/cluster/resolver.ts';
import { DEMO_HOST, itemAt, type LoadRequest } from '../../node/cli/demo/load/load.ts';
import { zipfLoad } from '../../node/cli/demo/load/zipf.ts';
import { launchBrowser, openView } from '../support/browser.ts';

const POPS = 5;
const CLIP = '/clips/goal.mp4';
const RELEASE = '/clips/trophy.mp4';
const SIZES = { desktop: { width: 1360, height: 900 }, phone: { width: 390, height: 844 } };
/** The load lasts longer than the story, so that it still runs during the screenshots. */
const LOAD_MS = 360_000;

const { positionals } = parseArgs({ allowPositionals: true });
const [directory] = positionals;
if (directory === undefined) {
  console.error('usage: npm run screenshots -- DIRECTORY');
  process.exit(2);
}

/** The readers of the demo's news site at a quarter of their rate, and a clip that spreads from region to region. */
function createLoad() {
  const { files, requests, end } = zipfLoad({ seed: 1, start: 0, regions: POPS });
  const load: LoadRequest[] = requests
    .filter(({ path }) => files.get(path)?.publishedMs === undefined)
    .map((request) => ({ ...request, at: (request.at * LOAD_MS) / end }));
  for (let region = 0; region < POPS; region += 1) {
    for (let at = 60_000 + 15_000 * region; at < LOAD_MS; at += region === 0 ? 80 : 150 * region)
      load.push({ at, region, client: load.length, path: CLIP });
  }
  return { files: [...files.values()], requests: load.sort((a, b) => a.at - b.at) };
}

async function tellStory({ pops }: DemoCluster): Promise<void> {
  const rpc = rpcClient(join(itemAt(pops, 0).options.directory, 'data'));
  await pause(90_000);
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

const { files, requests } = createLoad();
const origin = startOrigin({ seed: 1, pace: ORIGIN_PACE, files });
const originPort = await origin.remote.listen('127.0.0.1');
const cluster = await DemoCluster.prepare(
  {
    pops: POPS,
    originPort,
    time: { offset: 0, speed: 1 },
    epochMs: 10_000,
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
  void play(requests, demandTime(0, Date.now(), 1), clients, {
    onResult: () => undefined,
    signal: done.signal,
  });
  await tellStory(cluster);
  await takeScreenshots(link, directory);
} finally {
  done.abort();
  await Promise.all([origin.terminate(), ...cluster.pops.map((pop) => pop.kill())]);
  clients.close();
  for (const resolver of resolvers) resolver.close();
  await cluster.remove();
}

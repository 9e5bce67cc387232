// The first process of the namespaces that `runIsolated` creates. It is the router, and starts all programs.
import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { startCluster } from '../../e2e/cluster.ts';
import type { Daemon } from '../../e2e/daemon.ts';
import { parseMetrics, scrape } from '../../support/prometheus-text.ts';
import { HOST } from '../../system/real/programs/wordpress.ts';
import { hitsOf, httpPortOf } from '../../system/real/site.ts';
import { Stage } from '../../system/real/stage.ts';
import { say } from '../processes.ts';
import { serveIsolated } from '../race/isolation.ts';
import { Network } from '../race/network/network.ts';
import { addressOf } from '../race/network/ports.ts';
import { ALL_POPS, ORIGIN, POPS } from '../race/worlds.ts';
import type { Errand, Row } from './errand.ts';
import { START } from './scenarios.ts';

/** Clients connect to this port of a loopback address, which is also the host name of their site. */
const CLIENT_PORT = 8080;
const FIRST_ORIGIN_PORT = 8100;
/** Time in which the counts of a PoP's threads reach its metrics, ms. */
const COUNTED_MS = 300;
const WAYS = ['without', 'with'] as const;

/** Returns a server that joins each connection with a new one. */
const bridge = (open: () => Socket): Server =>
  createServer({ allowHalfOpen: true, noDelay: true }, (client) => {
    const server = open();
    client.on('error', () => server.destroy()).pipe(server);
    server.on('error', () => client.destroy()).pipe(client);
  });

const dial = (host: string, port: number) => connect({ host, port, allowHalfOpen: true, noDelay: true });

async function requestsOf(pop: Daemon): Promise<number> {
  const series = [...parseMetrics(await scrape(pop))].filter(([name]) =>
    name.startsWith('http_requests_total{'),
  );
  return series.reduce((sum, [, count]) => sum + count, 0);
}

async function measure({ world, scenarios: names }: Errand): Promise<Row[]> {
  const network = new Network(world);
  await network.ready;
  const stage = new Stage();
  const scenarios = [];
  for (const [number, name] of names.entries()) {
    const scenario = await START[name](stage);
    const originPort = FIRST_ORIGIN_PORT + number;
    network.at(ORIGIN, () => bridge(() => dial('127.0.0.1', scenario.port)).listen(originPort));
    const sites = WAYS.map((way, at) => ({
      way,
      id: `${name}-${way}`,
      address: `127.0.${number + 1}.${at + 1}`,
    }));
    scenarios.push({ ...scenario, name, originPort, sites });
  }
  const sitesToml = scenarios.flatMap(({ name, toml, originPort, sites }) =>
    sites.map(({ way, id, address }) => {
      const host = name !== 'wordpress' ? address : way === 'with' ? HOST : `other.${HOST}`;
      const origin = `http://${addressOf(ORIGIN)}:${originPort}`;
      const off = way === 'without' ? 'watch = []\nprefetch = false' : '';
      return `[[sites]]\nid = "${id}"\nhosts = ["${host}"]\norigin = "${origin}"\n${toml}\n${off}\n`;
    }),
  );
  const cluster = await startCluster(stage.folder('cluster'), POPS, {
    origin: '',
    // The default epoch, and the sites of the scenarios.
    charter: (toml) =>
      toml.replace(/^epoch = .*\nhorizon = .*\n/, '').replace(/\[\[sites\]\].*/s, sitesToml.join('')),
    addresses: ALL_POPS.map(addressOf),
    launcher: (pop) => ['nsenter', `--net=${network.pathOf(pop)}`],
    flags: () => ['--cluster-audit', '0', '--http-threads', '1'],
  });
  await cluster.meshed();
  const { pops } = cluster;

  /** The PoP at which new connections of clients arrive. */
  let placed = 0;
  await once(
    bridge(() => dial(addressOf(placed), httpPortOf(pops[placed]))).listen(CLIENT_PORT),
    'listening',
  );
  const rows: Row[] = [];
  /** The first client is at the PoP with the median distance to the origin, and the others follow. */
  const byDistance = ALL_POPS.toSorted((a, b) => world.origin[a]! - world.origin[b]!);
  const order = [2, 4, 3, 1, 0].map((rank) => byDistance[rank]!);

  for (const { name: scenario, sites, publish, isCold, originPort } of scenarios) {
    const time = async (way: Row['way'], pop: number, client: () => Promise<unknown>) => {
      const counts = async () => {
        await sleep(COUNTED_MS);
        return { hits: await hitsOf([pops[pop]!]), requests: await requestsOf(pops[pop]!) };
      };
      const before = await counts();
      const startedAt = performance.now();
      await client();
      const ms = Math.round(performance.now() - startedAt);
      const after = await counts();
      const at = `${world.pops[pop]}, ${world.origin[pop]} ms from the origin`;
      rows.push({
        scenario,
        way,
        pop: at,
        ms,
        hits: after.hits - before.hits,
        requests: after.requests - before.requests,
      });
      say(`  ${scenario}, ${way}, ${at}: ${ms} ms`);
    };
    for (const { way, id, address } of sites) {
      placed = 0;
      const host = `${address}:${CLIENT_PORT}`;
      const prepare = await publish({
        site: id,
        host,
        url: `http://${host}`,
        pops,
        isWatching: way === 'with',
      });
      for (const pop of isCold ? order.slice(0, 1) : order) {
        placed = pop;
        await time(way, pop, await prepare());
      }
      // Between the other two, so that the PoPs have finished the copies that the first one has caused.
      if (!isCold || way === 'with') continue;
      const origin = `${addressOf(ORIGIN)}:${originPort}`;
      const client = await (
        await publish({ site: id, host: origin, url: `http://${origin}`, pops, isWatching: false })
      )();
      await time('directly', order[0]!, () => network.at(order[0]!, client));
    }
  }
  await Promise.all(pops.map((pop) => pop.stop('SIGKILL')));
  await stage.close();
  return rows;
}

await serveIsolated(measure);

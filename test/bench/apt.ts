import { startDaemon } from '../e2e/daemon.ts';
import { type AptRepository, PACKAGES, startAptRepository } from '../system/real/programs/apt.ts';
import { Relay } from '../system/real/relay.ts';
import { httpPortOf, Site } from '../system/real/site.ts';
import { Stage } from '../system/real/stage.ts';
import type { BenchResult } from './bench.ts';
import { say } from './processes.ts';
import { median } from './statistics.ts';

const ROUND_TRIP_MS = 100;

/** Starts a way to the origin at `port`. Returns the client's end of it, and the origin's. */
type Way = (stage: Stage, port: number) => Promise<{ client: Relay; origin: Relay }>;

const WAYS = {
  async directly(stage, port) {
    const origin = await Relay.start(stage, { port, roundTripMs: ROUND_TRIP_MS });
    return { client: origin, origin };
  },
  async standalone(stage, port) {
    const origin = await Relay.start(stage, { port, roundTripMs: ROUND_TRIP_MS });
    const pop = await startDaemon(stage.folder('pop'), ['--origin', origin.url]);
    stage.defer(() => pop.stop('SIGKILL'));
    return { client: await Relay.start(stage, { port: httpPortOf(pop), from: '127.1.1.7' }), origin };
  },
  async cluster(stage, port) {
    const site = await Site.start(stage, { port, roundTripMs: ROUND_TRIP_MS, pops: 3 });
    return { client: await site.visitor(), origin: site.origin };
  },
} satisfies Record<string, Way>;

/** Times the download of all packages through new PoPs, after `apt-get update`. */
async function install(repository: AptRepository, way: Way): Promise<{ ms: number; requests: number }> {
  const stage = new Stage();
  try {
    const { client, origin } = await way(stage, repository.port);
    const apt = repository.client(client.url);
    await apt.update();
    const [startedAt, before] = [performance.now(), origin.requests.length];
    const { length } = await apt.download();
    if (length !== PACKAGES.length) throw new Error(`apt-get has downloaded ${length} packages`);
    return { ms: Math.round(performance.now() - startedAt), requests: origin.requests.length - before };
  } finally {
    await stage.close();
  }
}

/** Compares a cold `apt-get install` through Presage with one directly from a distant origin. Argument: the rounds. */
export async function run({ cases: [rounds = '5'] }: { cases: readonly string[] }): Promise<BenchResult> {
  const stage = new Stage();
  try {
    const repository = await startAptRepository(stage);
    const times = { directly: [] as number[], standalone: [] as number[], cluster: [] as number[] };
    const names = ['directly', 'standalone', 'cluster'] as const;
    for (let round = 1; round <= Number(rounds); round += 1)
      for (const name of names) {
        const { ms, requests } = await install(repository, WAYS[name]);
        times[name].push(ms);
        say(`round ${round}, ${name}: ${ms} ms, ${requests} requests at the origin`);
      }
    const [peer, ours] = [median(times.directly), median(times.cluster)];
    for (const name of names)
      say(`median, ${name}: ${median(times[name])} ms, ratio ${(median(times[name]) / peer).toFixed(2)}`);
    return { name: 'apt', unit: 'ms', ours, peer, ratio: ours / peer, runs: times.cluster };
  } finally {
    await stage.close();
  }
}

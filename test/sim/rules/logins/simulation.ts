import { hash } from 'node:crypto';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { charterOf } from '../../cluster/operator.ts';
import { httpDate, VirtualClock } from '../../world/clock.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import { SeededDraws } from '../../world/random.ts';
import { pause, type Reply as ServerReply, VirtualServer } from '../../world/server.ts';
import { buildCluster, purgeAt, startAll } from '../cluster.ts';
import { applicationHeaders } from '../origin.ts';
import { MIB } from '../responses.ts';
import { OCEAN_MS } from '../settings.ts';
import { Application, type Reply } from './application.ts';
import { PLOT_MS } from './draw.ts';
import { type Caches, play } from './play.ts';
import { hostOf, type Plot, siteTableOf } from './plot.ts';
import { newRecording, type Recording, search } from './record.ts';

const EPOCH_MS = 5_000;
/** One-way delay to the origin, without the ocean, ms. */
const ORIGIN_MS = 15;
/** Time after the last step at which a request counts as stuck, ms. */
const STUCK_MS = 200_000;

/** Plays a plot on simulated PoPs. The same plot always gives the same recording. */
export async function simulate(plot: Plot): Promise<Recording> {
  const recording = newRecording(plot);
  const application = new Application(recording);
  const clock = new VirtualClock();
  const { accessKeys, ...written } = readSite(siteTableOf(plot, 'http://origin.test'));
  const site = { ...written, secret: Uint8Array.from(hash('sha256', hostOf(plot), 'buffer')) };
  // A preset may watch a feed before the plot begins.
  let caches: Caches | undefined;
  const origin: VirtualServer = new VirtualServer(
    clock,
    (sent) => {
      const { pop, method, target, body } = sent;
      const request = {
        method,
        target,
        headers: applicationHeaders(sent),
        body: body.length > 0 ? String(body) : undefined,
      };
      return served(application.reply(request, pop, caches?.now() ?? 0), clock);
    },
    { delayMs: (pop) => ORIGIN_MS + (plot.hasOcean && pop > 0 ? OCEAN_MS.origin : 0) },
  );
  const pops = buildCluster(clock, new SeededDraws(plot.seed), {
    settings: { ...plot, heuristic: 0, audit: 0.01 },
    charter: { ...charterOf(EPOCH_MS, 1), sites: [site] },
    logLines: Number.POSITIVE_INFINITY,
    // A pull must take a while, so that its peer can die in the middle.
    chunkMs: 80,
    overhear: ({ to, bytes }) => search(recording, to, 'messages', bytes),
    origin,
  });
  await startAll(pops, clock);
  caches = cachesOf(hostOf(plot), pops, clock);
  let hasEnded = false;
  void play(recording, caches).finally(() => {
    hasEnded = true;
  });
  await clock.runSettled(PLOT_MS + STUCK_MS, () => hasEnded);
  // Replication may still copy what has been stored.
  await clock.runSettled(2 * EPOCH_MS);
  for (const pop of pops) {
    for (const store of [pop.database, pop.disk, pop.blobs])
      for (const bytes of store.dump()) search(recording, pop.index, 'disk', bytes);
    search(recording, pop.index, 'log', pop.log.lines.join('\n'));
    pop.crash();
  }
  return recording;
}

function cachesOf(host: string, pops: readonly SimulatedPop[], clock: VirtualClock): Caches {
  const startedAt = clock.now;
  const wait = (ms: number) => new Promise<void>((resolve) => void clock.after(ms, resolve));
  const deaths = pops.map(() => Promise.withResolvers<undefined>());
  /** The promises of a PoP that has crashed never settle. */
  const at = async <T>(index: number, act: (pop: SimulatedPop) => Promise<T>) =>
    pops[index]?.up ? Promise.race([act(pops[index]), deaths[index]?.promise]) : undefined;
  return {
    network: 10,
    now: () => clock.now - startedAt,
    wait,
    send: ({ person, pauseMs, leavesMs }, { method, target, headers, body }, address) =>
      at(person.pop, (pop) =>
        pop.request({
          host,
          path: target,
          method,
          address,
          headers: Object.entries(headers).flatMap(([name, value]) =>
            (name === 'cookie' && person.has.includes('crumbs') ? value.split('; ') : [value]).flatMap(
              (line) => [name, line],
            ),
          ),
          body,
          leaves: leavesMs ? wait(leavesMs) : undefined,
          pause: pauseMs ? { afterBytes: MIB, wait: () => wait(pauseMs) } : undefined,
        }),
      ),
    async purge({ pop, isSoft }, what) {
      await at(pop, (issuer) => purgeAt(issuer, host, what, isSoft));
      return pops[pop]?.up === true;
    },
    kill(pop) {
      pops[pop]?.crash();
      deaths[pop]?.resolve(undefined);
    },
  };
}

/** Sends a reply of the application at its pace, and with its fault. */
async function served(reply: Reply, clock: VirtualClock): Promise<ServerReply | 'reset'> {
  const { status, headers, fault, thinkMs, pieceMs, pieces, brokenAt } = reply;
  await (fault === 'hang' ? new Promise(() => undefined) : pause(clock, thinkMs));
  if (fault === 'reset') return 'reset';
  async function* paced(): AsyncGenerator<Buffer> {
    for (const piece of pieces) {
      await pause(clock, pieceMs);
      yield piece;
    }
  }
  return {
    status,
    headers: { ...headers, date: httpDate(clock) },
    body: paced(),
    fault: brokenAt === undefined ? undefined : { at: brokenAt, kind: fault === 'stall' ? 'stall' : 'reset' },
  };
}

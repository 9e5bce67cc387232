// The first process of the namespaces that `runPlan` creates. It is the router, the origin and all clients.
import { mkdirSync, writeFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { cpuSeconds, say, watchProcessors } from '../processes.ts';
import { Clients } from './client.ts';
import type { Server } from './contenders/contender.ts';
import { startNginx } from './contenders/nginx.ts';
import { startPresage } from './contenders/presage.ts';
import { mountScratch, SCRATCH, serveIsolated } from './isolation.ts';
import { bodyOf, type Request } from './loads/load.ts';
import { Network } from './network/network.ts';
import { addressOf, type ContenderName, portOf } from './network/ports.ts';
import { type Fetch, startOrigin } from './origin.ts';
import type { Lane, Outcome, Plan, Sample } from './plan.ts';

interface Contender {
  readonly name: ContenderName;
  readonly servers: readonly Server[];
  readonly clients: readonly Clients[];
  readonly fetches: readonly Fetch[];
  readonly samples: Sample[];
  /** See `Load.turnMs`. */
  readonly delayMs: number;
}

async function startContender(
  name: ContenderName,
  plan: Plan,
  network: Network,
  loadTime: () => number,
): Promise<Contender> {
  const delayMs = plan.contenders.indexOf(name) * (plan.load.turnMs ?? 0);
  const stage = { plan, network, directory: join(SCRATCH, name) };
  mkdirSync(stage.directory);
  return {
    name,
    delayMs,
    fetches: await startOrigin(network, portOf(name, 'origin'), plan.load, () => loadTime() - delayMs),
    servers: await (name === 'presage' ? startPresage(stage) : startNginx(name, stage)),
    clients: plan.world.pops.map((_, pop) => new Clients(addressOf(pop), portOf(name, 'http'))),
    samples: [],
  };
}

/** Sends each request to all contenders, which take turns at being first. */
async function play(
  { load: { requests, files }, warmUpMs }: Plan,
  contenders: readonly Contender[],
  began: number,
): Promise<void> {
  const visit = async (contender: Contender, request: Request & { referrer?: string }): Promise<void> => {
    const { parts = [], ...asked } = request;
    const { pop, client, path } = request;
    const download = await contender.clients[pop]!.download(request, files.get(path)!);
    contender.samples.push({ ...asked, ...download });
    const followers = parts.map(async ({ afterMs, ...part }) => {
      await sleep(afterMs);
      await visit(contender, { referrer: path, ...part, at: performance.now() - began, pop, client });
    });
    await Promise.all(followers);
  };
  /** Polls a playlist about once a second, and fetches each segment in turn. */
  const watch = async (
    contender: Contender,
    request: Request,
    segments: readonly string[],
  ): Promise<void> => {
    let [newest, pollAt] = [-1, 0];
    for (const [number, path] of segments.entries()) {
      while (newest < number) {
        await sleep(Math.max(0, pollAt - performance.now()));
        pollAt = performance.now() + 750 + 500 * Math.random();
        newest = segments.indexOf((await contender.clients[request.pop]!.newestIn(request)) ?? '');
      }
      await visit(contender, { ...request, path, at: performance.now() - began });
    }
  };
  const start = async (contender: Contender, request: Request): Promise<void> => {
    const delayMs = request.at < warmUpMs ? 0 : contender.delayMs;
    if (delayMs > 0) await sleep(delayMs);
    const segments = files.get(request.path)?.segments?.map(({ path }) => path);
    await (segments
      ? watch(contender, request, segments)
      : visit(contender, { ...request, at: request.at + delayMs }));
  };
  const visits: Promise<void>[] = [];
  for (const [number, request] of requests.toSorted((a, b) => a.at - b.at).entries()) {
    const earlyMs = began + request.at - performance.now();
    if (earlyMs > 0) await sleep(earlyMs);
    for (const turn of contenders.keys())
      visits.push(start(contenders[(number + turn) % contenders.length]!, request));
  }
  await Promise.all(visits);
}

async function cpuSecondsOf({ servers }: Contender): Promise<number> {
  const times = await Promise.all(servers.map(({ pid }) => cpuSeconds(pid)));
  return times.reduce((sum, seconds) => sum + seconds, 0);
}

/** Counts the calls of all PoPs by protocol, without those that were counted `before`. */
async function callsOf({ servers }: Contender, before: Lane['calls'] = {}): Promise<Lane['calls']> {
  const counts = (await Promise.all(servers.map((server) => server.calls?.() ?? []))).flat();
  const calls: Record<string, number> = {};
  for (const [protocol, count] of counts)
    calls[protocol] = (calls[protocol] ?? -(before[protocol] ?? 0)) + count;
  return calls;
}

async function keepDetails(out: string, { name, servers }: Contender): Promise<void> {
  for (const server of servers) {
    for (const [extension, text] of Object.entries(await server.details()))
      writeFileSync(join(out, `${name}.${server.name}.${extension}`), text);
  }
}

async function race(plan: Plan): Promise<Outcome> {
  mountScratch();
  const network = new Network(plan.world);
  await network.ready;
  const contenders = await Promise.all(
    plan.contenders.map((name) => startContender(name, plan, network, () => performance.now() - began)),
  );
  // A busy contender must not delay the origin and the clients of all. Servers would inherit an earlier change.
  setPriority(-15);
  // The first body takes long to make.
  bodyOf('', { size: 0 }, 0);

  const began = performance.now();
  say(`  started in ${(began / 1000).toFixed(1)} s`);
  const playing = play(plan, contenders, began);
  // The counters start just before the first counted request.
  await sleep(Math.max(0, plan.warmUpMs - 10));
  network.resetCounters();
  const processors = watchProcessors();
  const cpuBefore = await Promise.all(contenders.map(cpuSecondsOf));
  const callsBefore = await Promise.all(contenders.map((contender) => callsOf(contender)));
  await playing;
  const conditions = { ...processors(), lateMs: network.lateMs() };

  const lanes = contenders.map(async (contender, index): Promise<[ContenderName, Lane]> => {
    const { name, samples, fetches } = contender;
    const lane = {
      samples: samples.sort((a, b) => a.at - b.at),
      fetches: fetches.map((fetch) => ({ ...fetch, at: fetch.at - began })),
      traffic: {
        origin: network.traffic(name, 'origin'),
        shield: network.traffic(name, 'shield'),
        p2p: network.traffic(name, 'p2p'),
        transfer: network.traffic(name, 'transfer'),
      },
      calls: await callsOf(contender, callsBefore[index]),
      cpuSeconds: (await cpuSecondsOf(contender)) - cpuBefore[index]!,
    };
    if (plan.out !== undefined) await keepDetails(plan.out, contender);
    return [name, lane];
  });
  return {
    beganAt: performance.timeOrigin + began,
    lanes: Object.fromEntries(await Promise.all(lanes)),
    conditions,
  };
}

await serveIsolated(race);

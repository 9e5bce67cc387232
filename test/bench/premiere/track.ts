// The first process of a contender's namespaces. It is the router, the origin, the operator and all clients.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { cpuSeconds, residentMiB, say, watchProcessors } from '../processes.ts';
import { serveIsolated } from '../race/isolation.ts';
import { Network } from '../race/network/network.ts';
import { ALL_POPS } from '../race/worlds.ts';
import { editsOf, playAudience, reach } from './audience.ts';
import type { Scene } from './browser.ts';
import type { Cdn } from './contenders/cdn.ts';
import { startNginx } from './contenders/nginx.ts';
import { startPresage } from './contenders/presage.ts';
import { type Cost, type Run, sum, type Task } from './figures.ts';
import { Origin } from './origin.ts';
import { DYING, endOf, PHASES, startOf, WORLD } from './program.ts';
import { startResolver } from './resolvers.ts';

const SCRATCH = '/dev/shm';
/** Time before the live event at which it is announced, ms. */
const NOTICE_MS = 90_000;

async function operate(scene: Scene, cdn: Cdn, network: Network): Promise<void> {
  await reach(scene, startOf('live') - NOTICE_MS);
  await cdn.announce(Date.now() + NOTICE_MS);
  // The costs of the phase before are read first.
  await reach(scene, startOf('outage') + 500);
  network.unplug(DYING);
  for (const child of cdn.processes[DYING]!) child.kill('SIGKILL');
  await reach(scene, startOf('rule'));
  // The command would inherit the priority.
  setPriority(0);
  const changing = cdn.changeRule();
  setPriority(-15);
  await changing;
  scene.ruleAt = scene.now();
}

async function watchCosts(scene: Scene, cdn: Cdn): Promise<Cost[]> {
  const pids = cdn.processes.flat().map(({ pid }) => pid);
  const costs: Cost[] = [];
  for (const phase of PHASES) {
    say(`  ${phase}`);
    const [before, processors] = [await Promise.all(pids.map(cpuSeconds)), watchProcessors()];
    await reach(scene, endOf(phase));
    const after = await Promise.all(pids.map(cpuSeconds));
    costs.push({
      cpuSeconds: sum(after.map((seconds, at) => Math.max(0, seconds - before[at]!))),
      memoryMiB: sum(await Promise.all(pids.map(residentMiB))),
      busy: processors().busy,
    });
  }
  return costs;
}

await serveIsolated(async ({ contender, seed, site, out }: Task): Promise<Run> => {
  execFileSync('mount', ['-t', 'tmpfs', 'premiere', SCRATCH]);
  const network = new Network(WORLD);
  await network.ready;
  network.becomeClients();
  let began = Number.MAX_SAFE_INTEGER;
  const now = () => performance.now() - began;
  const origin = new Origin(now);
  await origin.listen(network);
  const start = contender === 'nginx' || contender === 'split' ? startNginx : startPresage;
  const cdn = await start({ contender, site, network, directory: SCRATCH });
  const resolvers = await Promise.all(ALL_POPS.map((region) => startResolver(region, SCRATCH)));
  // A busy contender must not delay the origin and the clients.
  setPriority(-15);
  began = performance.now();
  say(`  set up in ${Math.round(began / 1000)} s`);

  const scene: Scene = { origin, resolvers, now, samples: [], ruleAt: Number.POSITIVE_INFINITY };
  const edits = editsOf(seed).map(async ({ at, path }) => {
    await reach(scene, at);
    origin.change(path);
    await cdn.purge(path);
  });
  const [late, costs] = await Promise.all([
    playAudience(scene, seed),
    watchCosts(scene, cdn),
    operate(scene, cdn, network),
    ...edits,
  ]);

  const living = ALL_POPS.filter((pop) => pop !== DYING);
  if (out !== undefined)
    for (const pop of living)
      for (const [extension, text] of Object.entries(await cdn.details(pop)))
        writeFileSync(join(out, `${contender}-${seed}.${WORLD.pops[pop]}.${extension}`), text);
  return {
    samples: scene.samples.sort((a, b) => a.at - b.at),
    fetches: origin.fetches,
    late,
    costs,
    ruleMs: scene.ruleAt - startOf('rule'),
    stored: Math.min(...(await Promise.all(living.map(cdn.stored)))),
  };
});

// The first process of a contender's namespaces. It is the router, the origin, the operator and all clients.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { cpuSeconds, residentMiB, say, watchProcessors } from '../processes.ts';
import { meet, serveIsolated } from '../race/isolation.ts';
import { Network } from '../race/network/network.ts';
import { sum } from '../statistics.ts';
import { editsOf, playAudience, reach } from './audience.ts';
import type { Scene } from './browser.ts';
import { type Cdn, CONTENDERS } from './contenders/cdn.ts';
import { startNginx } from './contenders/nginx.ts';
import { startPresage } from './contenders/presage.ts';
import type { Cost, Run, Task } from './figures.ts';
import { Origin } from './origin.ts';
import { DYING, endOf, PHASES, startOf, WORLD } from './program.ts';
import { playOthers, startResolver } from './resolvers.ts';

const SCRATCH = '/dev/shm';
/** Time before the live event at which it is announced, ms. */
const NOTICE_MS = 90_000;

/** A command can time out on a starved machine, which must not lose the whole run. */
const failedCommands: string[] = [];
const noteFailure =
  (command: string) =>
  (error: Error): void =>
    void failedCommands.push(`${command}: ${error.message}`);

async function operate(scene: Scene, cdn: Cdn, network: Network, endMs: number): Promise<void> {
  if (endMs <= startOf('live')) return;
  await reach(scene, startOf('live') - NOTICE_MS);
  await cdn.announce(Date.now() + NOTICE_MS).catch(noteFailure('announce'));
  if (endMs <= startOf('outage')) return;
  // The costs of the phase before are read first.
  await reach(scene, startOf('outage') + 500);
  network.unplug(DYING);
  for (const child of cdn.processes[DYING]!) child.kill('SIGKILL');
  if (endMs <= startOf('rule')) return;
  await reach(scene, startOf('rule'));
  // The command would inherit the priority.
  setPriority(0);
  const changing = cdn.changeRule().catch(noteFailure('rule'));
  setPriority(-15);
  await changing;
  scene.ruleAt = scene.now();
}

async function watchCosts(scene: Scene, cdn: Cdn, network: Network, endMs: number): Promise<Cost[]> {
  const pids = cdn.processes.flat().map(({ pid }) => pid);
  const costs: Cost[] = [];
  for (const phase of PHASES.filter((one) => startOf(one) < endMs)) {
    say(`  ${phase}`);
    network.resetCounters();
    const [before, processors] = [await Promise.all(pids.map(cpuSeconds)), watchProcessors()];
    await reach(scene, endOf(phase));
    const after = await Promise.all(pids.map(cpuSeconds));
    costs.push({
      cpuSeconds: sum(after.map((seconds, at) => Math.max(0, seconds - before[at]!))),
      memoryMiB: sum(await Promise.all(pids.map(residentMiB))),
      backboneBytes: network.backboneBytes(),
      busy: processors().busy,
      lateMs: network.lateMs(),
    });
  }
  return costs;
}

await serveIsolated(async ({ contender, seed, pops, delayMs, until, site, out }: Task): Promise<Run> => {
  execFileSync('mount', ['-t', 'tmpfs', 'premiere', SCRATCH]);
  const network = new Network(WORLD);
  await network.ready;
  network.becomeClients();
  let began = Number.MAX_SAFE_INTEGER;
  const now = () => performance.now() - began;
  const origin = new Origin(now);
  await origin.listen(network);
  const traits = CONTENDERS[contender];
  const start = traits.server === 'nginx' ? startNginx : startPresage;
  const cdn = await start({ ...traits, pops, keep: out, site, network, directory: SCRATCH });
  const resolvers = await Promise.all(pops.map((region) => startResolver(region, pops, SCRATCH)));
  // A busy contender must not delay the origin and the clients.
  setPriority(-15);
  say(`  ${contender} is set up after ${Math.round(performance.now() / 1000)} s`);
  // Setting up and clearing away occupy the processors, so neither may overlap with another contender's play.
  await meet();
  await sleep(delayMs);
  began = performance.now();
  resolvers.forEach(playOthers);

  const scene: Scene = { origin, resolvers, now, samples: [], pages: [], ruleAt: Number.POSITIVE_INFINITY };
  const endMs = endOf(until);
  const edits = editsOf(seed)
    .filter(({ at }) => at < endMs)
    .map(async ({ at, path }) => {
      await reach(scene, at);
      origin.change(path);
      await cdn.purge(path).catch(noteFailure('purge'));
    });
  const [late, costs] = await Promise.all([
    playAudience(scene, seed, pops, endMs),
    watchCosts(scene, cdn, network, endMs),
    operate(scene, cdn, network, endMs),
    cdn.published(),
    ...edits,
  ]);
  await meet();

  const living = pops.filter((pop) => pop !== DYING);
  for (const pop of living)
    for (const [extension, text] of Object.entries(await cdn.details(pop)))
      writeFileSync(join(out, `${contender}-${seed}.${WORLD.pops[pop]}.${extension}`), text);
  return {
    seed,
    pops,
    samples: scene.samples.sort((a, b) => a.at - b.at),
    pages: scene.pages,
    fetches: origin.fetches,
    late,
    failedCommands,
    costs,
    stored: Math.min(...(await Promise.all(living.map(cdn.stored)))),
  };
});

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { duration } from '../../node/cli/daemon-options.ts';
import { startNginx } from '../bench/http-servers.ts';
import { CLIENTS, Clients } from './clients.ts';
import { Journal, total } from './journal.ts';
import { MachineSpeed } from './machine-speed.ts';
import { clockTime } from './page.ts';
import { Site } from './site.ts';
import { type RateSample, steadyRate, TRENDS_FROM, whole } from './verdict.ts';

const SAMPLE_MS = 20_000;

const options = new Command('node test/soak/control.ts')
  .description(
    'Judge the rate of an undisturbed nginx as the soak test would, to see how steady this machine is',
  )
  .option('--duration <DURATION>', 'Length of the run [2h]', duration)
  .parse()
  .opts<{ duration?: number }>();
const runSeconds = (options.duration ?? 7_200_000) / 1000;

const directory = mkdtempSync(join(tmpdir(), 'presage-control-'));
const nginx = await startNginx(directory, await new Site().listen());
process.on('exit', () => {
  nginx.process.kill();
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(130));

const journal = new Journal(directory);
const clients = new Clients(() => nginx.secure, { oldestAllowed: () => 0 }, journal, 0);
const machine = new MachineSpeed();
const samples: RateSample[] = [];
journal.begin();
for (let client = 0; client < CLIENTS; client += 1) void clients.run();
while (journal.now() < runSeconds) samples.push(await takeSample());

const { result, evidence } = steadyRate(samples, runSeconds >= TRENDS_FROM);
console.log(`${result}: ${evidence}`);
process.exit(result === 'failed' || clients.totals.responses === 0 ? 1 : 0);

async function takeSample(): Promise<RateSample> {
  const [from, before] = [journal.now(), clients.totals.responses];
  await sleep(SAMPLE_MS);
  const at = journal.now();
  const [seconds, responses, speed] = [at - from, clients.totals.responses - before, machine.take()];
  console.error(
    `${clockTime(at)}  ${whole(responses / seconds)}/s  speed ${whole(speed)}  errors ${total(journal.failures)}`,
  );
  return { at, seconds, responses, speed, isDisrupted: false };
}

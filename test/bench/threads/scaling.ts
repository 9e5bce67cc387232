import type { Daemon } from '../../e2e/daemon.ts';
import { cpuSeconds, mainThreadSeconds, residentMiB, say } from '../processes.ts';
import { median } from '../statistics.ts';
import { BYTES, execute, HTTP1, HTTP2, load, onStage } from './stage.ts';

const ROUNDS = Number(process.env.HTTP_ROUNDS ?? 5);
/** Each thread compiles its own code, which takes some seconds of load. */
const WARM_UP_ROUNDS = 3;
const SECONDS = 2;
const LARGE_BYTES = 1024 * 1024;

const pathsIn = (folder: string, length: number) => Array.from({ length }, (_, at) => `/${folder}/${at}`);
const SMALL = pathsIn('small', 100);

/** `cores` are those of the daemon. The load is always on core 1. */
export const SCALING_CASES = {
  https: { options: HTTP1, paths: SMALL, cores: '0' },
  http2: { options: HTTP2, paths: SMALL, cores: '0' },
  // Shows the cost of running at the same time, but the daemon competes with the load.
  'both-cores': { options: HTTP1, paths: SMALL, cores: '0,1' },
  // Threads leave requests with Cache-Control, and large bodies, to the main thread.
  relayed: { options: [...HTTP1, '-H', 'cache-control: max-age=3600'], paths: SMALL, cores: '0' },
  large: { options: HTTP1, paths: pathsIn('large', 10), cores: '0' },
};
export type ScalingCase = keyof typeof SCALING_CASES;

/**
 * Compares daemons with one and two threads by their requests per CPU second of the whole process. Two cores cannot hold
 * two threads and their load, so `ratio` is calculated: the requests in two CPU seconds with two threads, to those in
 * one CPU second with one thread. If the main thread has more than half of the work, it limits the ratio.
 */
export const measureScaling = (names: readonly ScalingCase[]) =>
  onStage(async ({ origin, start }) => {
    origin.sizeOf = (path) => (path.startsWith('/large') ? LARGE_BYTES : BYTES);
    const [one, two] = [await start(1), await start(2)];
    const results = [];
    for (const name of names) results.push(await compare(name, one, two));
    return results;
  });

async function compare(name: ScalingCase, one: Daemon, two: Daemon) {
  const rounds = [];
  for (let round = 1 - WARM_UP_ROUNDS; round <= ROUNDS; round += 1) {
    const [single, double] = [await measure(name, one), await measure(name, two)];
    const ratio = (Math.min(2, 1 / double.mainShare) * double.perCpu) / single.perCpu;
    say(
      `${name}, ${round > 0 ? `round ${round}` : 'warm-up'}: ${single.perCpu} requests per CPU second with one thread, ${double.perCpu} with two`,
    );
    if (round > 0) rounds.push({ single, double, ratio: Number(ratio.toFixed(2)) });
  }
  const runs = rounds.map(({ ratio }) => ratio);
  return {
    name,
    ratio: median(runs),
    runs,
    oneThreadPerCpu: median(rounds.map(({ single }) => single.perCpu)),
    twoThreadsPerCpu: median(rounds.map(({ double }) => double.perCpu)),
    mainThreadShare: median(rounds.map(({ double }) => double.mainShare)),
    residentMiB: [await residentMiB(one.process.pid), await residentMiB(two.process.pid)],
  };
}

async function measure(name: ScalingCase, daemon: Daemon) {
  const { options, paths, cores } = SCALING_CASES[name];
  const { pid } = daemon.process;
  await execute('taskset', ['--all-tasks', '--pid', '--cpu-list', cores, String(pid)]);
  const [allBefore, mainBefore] = [await cpuSeconds(pid), await mainThreadSeconds(pid)];
  const requests = await load(daemon, paths, ['taskset', '-c', '1', 'h2load', `-D${SECONDS}`, ...options]);
  const seconds = (await cpuSeconds(pid)) - allBefore;
  const mainShare = ((await mainThreadSeconds(pid)) - mainBefore) / seconds;
  return { perCpu: Math.round(requests / seconds), mainShare: Number(mainShare.toFixed(3)) };
}

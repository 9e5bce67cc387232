import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { Profiler } from 'node:inspector';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from '../../node/client/index.ts';
import { startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { execute } from '../support/package.ts';
import type { BenchResult } from './bench.ts';
import { say } from './processes.ts';

const FILES = 2_000;
const SECONDS = 15;
/** Interval at which the slow reader takes its requests, ms. */
const READ_MS = 5_000;

/** Measures the share of a busy PoP's processor time that `top` and `tail` take. It is too small to show in the throughput. */
export async function run(): Promise<BenchResult> {
  const [ours, peer] = [await percentOfTap(false), await percentOfTap(true)];
  return { name: 'top', unit: '% unwatched', ours, peer, ratio: ours / peer, runs: [ours, peer] };
}

async function percentOfTap(isWatched: boolean): Promise<number> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-top-'));
  const origin = await startOrigin();
  origin.sizeOf = () => 1_000;
  const profiled = ['env', `NODE_OPTIONS=--cpu-prof --cpu-prof-dir=${directory}`];
  const daemon = await startDaemon(
    join(directory, 'data'),
    ['--origin', origin.url, '--http-threads', '1'],
    undefined,
    profiled,
  );
  const read = () => isWatched && connect(daemon).call('tail', { id: 'slow' });
  const reading = setInterval(read, READ_MS);
  try {
    const list = join(directory, 'urls');
    writeFileSync(
      list,
      Array.from({ length: FILES }, (_, file) => `${daemon.ready.http}/images/${file}.jpg?v=3\n`).join(''),
    );
    const load = (...flags: string[]) => execute('h2load', ['--h1', '-i', list, ...flags]);
    await load('-n', String(FILES));
    await read();
    const { stdout } = await load('-c', '32', '-D', String(SECONDS + 5));
    clearInterval(reading);
    const endUs = Number(process.hrtime.bigint() / 1000n);
    await daemon.stop('SIGTERM');
    const main = readdirSync(directory).find((name) => name.includes(`.${daemon.process.pid}.0.`)) ?? '';
    const percent = percentIn(JSON.parse(readFileSync(join(directory, main), 'utf8')), endUs);
    say(`${isWatched ? 'with a slow tail' : 'unwatched'}: ${percent} % at ${/[\d.]+ req\/s/.exec(stdout)}`);
    return percent;
  } finally {
    clearInterval(reading);
    daemon.process.kill('SIGKILL');
    await origin.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Returns the share of the busy samples before `endUs` that are in the tap, or in anything that it calls. */
function percentIn(
  { nodes, samples = [], timeDeltas = [], startTime }: Profiler.Profile,
  endUs: number,
): number {
  const inTap = new Set<number>();
  for (const { id, callFrame, children = [] } of nodes)
    if (inTap.has(id) || /http\/tap\/|monitor\/requests/.test(callFrame.url))
      for (const one of [id, ...children]) inTap.add(one);
  const idle = nodes.find(({ callFrame }) => callFrame.functionName === '(idle)')?.id;
  let at = startTime;
  const busy = samples.filter((id, index) => {
    at += timeDeltas[index] ?? 0;
    return id !== idle && at > endUs - SECONDS * 1e6 && at < endUs;
  });
  return Number(((100 * busy.filter((id) => inTap.has(id)).length) / busy.length).toFixed(2));
}

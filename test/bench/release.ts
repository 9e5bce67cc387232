import { strict as assert } from 'node:assert';
import { fields, bytes as formatBytes } from '../../node/platform/terminal.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, scratch, until } from '../e2e/daemon.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';
import { BASE, missesOn, preload, progressOn, publish, sizesOf, sumsOf } from '../system/preload/stage.ts';
import type { BenchOptions, BenchResult } from './bench.ts';

export const USAGE = 'npm run bench -- release [--files N] [--mib N] [--pops N] [--json]';
export const FLAGS = {
  files: 'Number of files; default 10000',
  mib: 'Their size, MiB; default 2048. Each PoP needs that much disk space',
  pops: 'Number of PoPs; default 3',
};

const WAIT_MS = 30 * 60_000;

/** Releases files to real daemons with default settings, one of which is down until the others have confirmed. */
export async function run({ json, flags }: BenchOptions): Promise<BenchResult> {
  const [count = 0, mib = 0, pops = 0] = [flags.files ?? 10_000, flags.mib ?? 2048, flags.pops ?? 3].map(
    Number,
  );
  const cleanups: (() => unknown)[] = [];
  const origin = new FileOrigin();
  try {
    const files = publish(origin, sizesOf(count, mib * MIB));
    const directory = scratch((remove) => cleanups.push(remove));
    const cluster = await startCluster(directory, pops, {
      origin: await origin.listen(),
      epoch: '30s',
    });
    cleanups.unshift(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
    const first = cluster.pops[0] as Daemon;
    await cluster.pops[pops - 1]?.stop('SIGKILL');

    const startedAt = performance.now();
    const seconds = () => Math.round((performance.now() - startedAt) / 100) / 10;
    const command = preload(first, ['-', '--base', BASE, '--wait'], sumsOf(files));
    let hasEnded = false;
    void command.then(() => {
      hasEnded = true;
    });
    const othersConfirmed = async () => {
      await new Promise((resolve) => setTimeout(resolve, 500));
      const states = (await progressOn(first))?.pops ?? [];
      return hasEnded || states.filter(({ state }) => state === 'confirmed').length === pops - 1;
    };
    await until('the running PoPs have confirmed', othersConfirmed, WAIT_MS);
    const othersS = seconds();
    await cluster.restart(pops - 1);
    assert(!hasEnded, `the command has not waited:\n${command.printed.out}${command.printed.err}`);
    const { code, out, err } = await command;
    const allS = seconds();
    if (!json) process.stdout.write(`${err}${out}\n`);
    assert.equal(code, 0);

    origin.close();
    let misses = 0;
    for (const pop of cluster.pops) misses += (await missesOn(pop, files)).length;
    const rows = [
      ['files', `${count}, ${formatBytes(mib * MIB)}`],
      ['the running PoPs had confirmed after', `${othersS} s`],
      ['the command ended after', `${allS} s`],
      ['bodies that the origin sent', origin.sent.length],
      ['bytes that it sent', origin.sentBytes],
      ['bytes that it sent twice', origin.repeatedBytes],
      ['hits without the origin', `${pops * count - misses} of ${pops * count}`],
    ] as const;
    if (!json) process.stdout.write(`${fields(rows)}\n`);
    assert.equal(misses, 0);
    const [ours, peer] = [origin.sentBytes, mib * MIB];
    return {
      name: 'release',
      unit: 'bytes from the origin',
      ours,
      peer,
      ratio: ours / peer,
      runs: [ours],
      rows,
    };
  } finally {
    origin.close();
    for (const cleanup of cleanups) await cleanup();
  }
}

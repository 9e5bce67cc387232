import { execFile } from 'node:child_process';
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, PRESAGE, scratch, until } from '../../e2e/daemon.ts';

const RUNBOOKS = readFileSync(join(import.meta.dirname, '../../../docs/guides/troubleshooting.md'), 'utf8');
const statusOf = (pop: Daemon) => pop.rpc<Result<'status'>>('status');
const has = (pop: Daemon, problem: string) =>
  until(problem, async () => (await statusOf(pop)).problems.some(({ code }) => code === problem));
const decides = (pop: Daemon, members: number) =>
  until(`${members} members decide`, async () => {
    const { agreement } = await statusOf(pop);
    return agreement?.members === members && agreement.included === members && !agreement.degraded;
  });

it('the operator restores a quorum, replaces a PoP and retires another, and no ghost remains', async ({
  onTestFinished,
}) => {
  const directory = scratch(onTestFinished);
  const cluster = await startCluster(directory, 3, { origin: 'http://127.0.0.1:9' });
  const { pops } = cluster;
  onTestFinished(async () => void (await Promise.all(pops.map((pop) => pop.stop('SIGKILL')))));
  const keys = async (...words: string[]) =>
    (await promisify(execFile)(process.execPath, [PRESAGE, 'keys', ...words, '--dir', directory])).stdout;
  const survivor = pops[1]!;
  const purged = async () => {
    const { acknowledged, missing } = await survivor.rpc<Result<'purge'>>('purge', {
      all: true,
      site: 'main',
      wait: true,
    });
    return [acknowledged, missing].map((list) => list.map(({ name }) => name).sort());
  };
  await decides(survivor, 3);
  await cluster.meshed();
  for (const index of [0, 2]) await pops[index]!.stop('SIGKILL');
  await has(survivor, 'NO_QUORUM');

  // The new PoP has no bootstrap address, and the operator knows none: its certificate carries the list.
  const out = join(directory, 'pop0');
  const forced = await keys('pop', '--name', 'pop0', '--region', 'r0', '--out', out, '--force');
  expect(forced).toContain('Retired pop0');
  rmSync(join(out, 'data'), { recursive: true });
  await cluster.restart(0);
  await until('two PoPs decide', async () => (await statusOf(survivor)).agreement?.degraded === false);

  const via = `127.0.0.1:${/tcp\/(\d+)/.exec(survivor.ready.p2p ?? '')?.[1]}`;
  const own: Record<string, string> = { operator: directory, '127.0.0.1:7401': via };
  /** Runs a command of the runbooks, with the names of this cluster. */
  const runbook = (command: string) => {
    const [, line = ''] = new RegExp(`^presage keys (${command} .*)$`, 'm').exec(RUNBOOKS) ?? [];
    return keys(...line.split(' ').map((word) => own[word] ?? word));
  };
  expect(await runbook('members')).toContain('generation 3 starts with pop0, pop1\n');
  await decides(survivor, 2);
  expect(await purged()).toEqual([['pop0', 'pop1'], ['pop2']]);

  expect(await keys('retire', 'pop2', '--via', via)).toContain('Retired pop2');
  expect(await purged()).toEqual([['pop0', 'pop1'], []]);
  await has(await cluster.restart(2), 'POP_RETIRED');
  expect((await survivor.rpc<Result<'peers'>>('peers')).peers.map(({ name }) => name)).not.toContain('pop2');

  expect(await keys('replace', 'pop0', '--out', out, '--via', via)).toContain(
    'generation 5 starts with pop1\n',
  );
  await has(pops[0]!, 'POP_RETIRED');
  await pops[0]!.stop();
  rmSync(join(out, 'data'), { recursive: true });
  await decides(await cluster.restart(0), 2);
  expect(await purged()).toEqual([['pop0', 'pop1'], []]);
});

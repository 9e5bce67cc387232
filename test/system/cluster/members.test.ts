import { execFile } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { encodeCertificateFile, readCertificate } from '../../../node/cluster/files.ts';
import { openOperator } from '../../../node/cluster/issue.ts';
import { issueCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, PRESAGE, scratch, startDaemon, until } from '../../e2e/daemon.ts';
import { scriptOf } from '../docs/page.ts';

const root = resolve(import.meta.dirname, '../../..');
const statusOf = (pop: Daemon) => pop.rpc<Result<'status'>>('status');
const problemsOf = async (pop: Daemon) => (await statusOf(pop)).problems.map(({ code }) => code);
const has = (pop: Daemon, code: string) =>
  until(code, async () => (await problemsOf(pop)).some((one) => one === code));
const purge = (pop: Daemon) => pop.rpc<Result<'purge'>>('purge', { url: 'http://a.test/page', wait: true });
const isComplete = (pop: Daemon) => until('a purge is complete', async () => (await purge(pop)).complete);

/** Runs the runbook for an expired certificate, with this cluster's directory and address. */
async function runRunbook(directory: string, via: Daemon): Promise<void> {
  const [, section = ''] = readFileSync(join(root, 'docs/guides/troubleshooting.md'), 'utf8').split(
    '## An expired certificate',
  );
  const page = section
    .replace(/^## .*/ms, '')
    .replace('--dir operator', `--dir "${directory}"`)
    .replace('127.0.0.1:7401', String(via.ready.p2p));
  const presage = `presage() { "${process.execPath}" "${PRESAGE}" "$@"; }`;
  await promisify(execFile)('bash', ['-c', `${presage}\n${scriptOf(page)}`]);
}

it('no purge is complete while an expired or cloned PoP may serve', async ({ onTestFinished }) => {
  const directory = scratch(onTestFinished);
  const cluster = await startCluster(directory, 2, { origin: 'http://127.0.0.1:9' });
  const clones: Daemon[] = [];
  onTestFinished(async () => {
    await Promise.all([...cluster.pops, ...clones].map((pop) => pop.stop('SIGKILL')));
  });
  const operator = await openOperator(directory);
  const [first, second] = [() => cluster.pops[0]!, () => cluster.pops[1]!];
  await isComplete(first());

  // Files with SIGHUP: both certificates now last only a moment. A busy PoP may read one too late, and then gets another.
  for (const [index, name] of cluster.names.entries()) {
    const path = join(directory, name, `${name}.pem`);
    const certificate = await readCertificate(path);
    const pop = cluster.pops[index]!;
    await until(`${name} takes a short certificate`, async () => {
      if (pop.log().includes('certificate renewed')) return true;
      const dates = { notBefore: Date.now(), expiry: Date.now() + 3_000 };
      const signed = issueCertificate({ ...certificate, ...dates }, operator.key);
      writeFileSync(path, encodeCertificateFile(operator.cluster, signed));
      pop.process.kill('SIGHUP');
      await until('a reply', () => pop.log().includes('certificate renewed'), 2_000);
      return true;
    });
  }
  await has(first(), 'PEER_EXPIRED');
  await first().stop('SIGKILL');
  await cluster.restart(0);
  const expired = { complete: false, missing: [{ name: 'pop1', code: 'ADMIT_EXPIRED' }] };
  expect(await purge(first())).toMatchObject(expired);
  const { peers } = await first().rpc<Result<'peers'>>('peers');
  expect(peers[1]).toMatchObject({ name: 'pop1', state: 'lost', expired: true });
  const probe = () => http({ url: `${first().ready.http}/.well-known/presage/health` });
  await until('the PoP is ready without a peer', async () => (await probe()).status === 200);

  await runRunbook(directory, first());
  await isComplete(first());
  const height = (await statusOf(first())).agreement?.height ?? 0;
  await until('both decide again', async () => {
    const { agreement } = await statusOf(first());
    return agreement?.members === 2 && agreement.height > height + 2;
  });

  // The clone's configuration still names the expired certificate, so it also proves that the renewal was stored.
  const copy = join(directory, 'clone');
  cpSync(join(second().dataDir, 'renewed.pem'), join(copy, 'renewed.pem'));
  const flags = ['--listen', '/ip4/127.0.0.1/tcp/0', '--bootstrap', first().ready.p2p!];
  clones.push(await startDaemon(copy, ['--config', join(directory, 'pop1.toml'), ...flags]));
  for (const pop of [first(), second(), clones[0]!]) await has(pop, 'POP_CLONED');
  for (const pop of [first(), second()]) {
    const { complete, missing } = await purge(pop);
    expect([complete, missing.find(({ name }) => name === 'pop1')?.code]).toEqual([false, 'POP_CLONED']);
  }
  await clones[0]!.stop('SIGKILL');
  await isComplete(second());
});

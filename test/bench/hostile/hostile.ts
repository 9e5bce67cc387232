import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Daemon, scratch, startDaemon } from '../../e2e/daemon.ts';
import { ONE } from '../../integration/http/certificates.ts';
import type { BenchResult } from '../bench.ts';
import { cpuSeconds, say } from '../processes.ts';
import { HOST } from './attacker.ts';
import { ATTACKS, type Attack } from './attacks.ts';
import type { OriginWork } from './origin.ts';
import { rounded, Visitors } from './visitors.ts';

/**
 * Measures ordinary clients of a real daemon with default limits, before and during each attack.
 * `npm run bench -- hostile long-vary dns-flood` selects attacks.
 */

const MEMORY_MIB = Number(process.env.BENCH_MEMORY_MIB ?? 512);
const ATTACK_MS = 1000 * Number(process.env.BENCH_SECONDS ?? 7.4);
const QUIET_MS = 3_000;
const WARM_MS = 5_000;
/** Time after an attack by which the origin should no longer work for it. */
const AFTER_MS = 1_000;
const GOAL = { rateRatio: 0.8, p99Ratio: 3 };

interface Stage {
  readonly daemon: Daemon;
  readonly origin: ChildProcess;
  readonly visitors: Visitors;
}

export async function run({ cases }: { readonly cases: readonly string[] }): Promise<BenchResult> {
  const unknown = cases.find((name) => !ATTACKS[name]);
  if (unknown) throw new Error(`unknown attack ${unknown}; choose from ${Object.keys(ATTACKS).join(', ')}`);
  const chosen = Object.entries(ATTACKS).filter(([name]) => cases.length === 0 || cases.includes(name));
  const attacks: Awaited<ReturnType<typeof measure>>[] = [];
  // Attacks share a daemon, so whatever one leaves in memory counts against the later ones.
  for (const [scheme, group] of Map.groupBy(chosen, ([, attack]) => attack.scheme ?? 'http')) {
    const stage = await open(scheme);
    try {
      await stage.visitors.visit(WARM_MS);
      for (const [name, attack] of group) attacks.push(await measure(stage, name, attack));
    } finally {
      await stage.visitors.close();
      await stage.daemon.stop('SIGKILL');
      stage.origin.kill();
    }
  }
  const judged = attacks.filter(({ isDistributed }) => !isDistributed);
  const worst = (judged.length > 0 ? judged : attacks).reduce((a, b) => (b.rateRatio < a.rateRatio ? b : a));
  const details = {
    p99Ratio: Math.max(worst.p99Ratio, ...judged.map(({ p99Ratio }) => p99Ratio)),
    peakMiB: Math.max(...attacks.map(({ peakMiB }) => peakMiB)),
    memoryTotalMiB: MEMORY_MIB,
    missedGoal: attacks.filter(({ meetsGoal }) => !meetsGoal).map(({ name }) => name),
    attacks,
  };
  return {
    name: 'hostile',
    unit: 'requests/s during the worst attack',
    ...{ ours: worst.attacked.rate, peer: worst.quiet.rate, ratio: worst.rateRatio },
    runs: judged.map(({ rateRatio }) => rateRatio),
    ...details,
  };
}

async function open(scheme: string): Promise<Stage> {
  const directory = scratch((remove) => process.on('exit', remove));
  const origin = fork(join(import.meta.dirname, 'origin.ts'), [scheme]);
  const [port] = await once(origin, 'message');
  const flags = ['--origin', `http://127.0.0.1:${port}`, '--dns', '127.0.0.1:0', '--dns-zones', HOST];
  flags.push('--memory-total', `${MEMORY_MIB}MiB`, '--storage-budget', '2GiB');
  for (const part of scheme === 'https' ? (['certificate', 'key'] as const) : []) {
    writeFileSync(join(directory, part), ONE[part]);
    flags.push(`--http-tls-${part}`, join(directory, part));
  }
  const daemon = await startDaemon(join(directory, 'data'), flags);
  return { daemon, origin, visitors: new Visitors(daemon.ready.http ?? '') };
}

async function measure({ daemon, origin, visitors }: Stage, name: string, { what, isDistributed }: Attack) {
  const ports = [daemon.ready.http, daemon.ready.dns].map((address) => address?.split(':').at(-1) ?? '');
  const attacker = fork(join(import.meta.dirname, 'attacks.ts'), [name, ...ports]);
  await once(attacker, 'message');
  const before = await rejections(daemon);
  const visit = async (ms: number) => {
    const cpu = await cpuSeconds(daemon.process.pid);
    const experience = await visitors.visit(ms);
    return { ...experience, cores: rounded((1000 * ((await cpuSeconds(daemon.process.pid)) - cpu)) / ms) };
  };
  const quiet = await visit(QUIET_MS);
  // Resets the kernel's record of the peak resident memory.
  writeFileSync(`/proc/${daemon.process.pid}/clear_refs`, '5');
  attacker.send('start');
  const attacked = await visit(ATTACK_MS);
  const sent = await ask<number>(attacker);
  attacker.kill();
  await once(attacker, 'exit');
  await sleep(AFTER_MS);
  const originWork = await ask<OriginWork>(origin);
  const enforced = [...(await rejections(daemon))]
    .map(([limit, count]) => [limit, count - (before.get(limit) ?? 0)] as const)
    .filter(([, count]) => count > 0);
  const status = readFileSync(`/proc/${daemon.process.pid}/status`, 'utf8');
  const peakMiB = Math.ceil(Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1]) / 1024);
  const rateRatio = rounded(attacked.rate / quiet.rate);
  const p99Ratio = rounded(attacked.p99Ms / quiet.p99Ms);
  const isFair = rateRatio >= GOAL.rateRatio && p99Ratio <= GOAL.p99Ratio && attacked.failed === 0;
  const meetsGoal = peakMiB < MEMORY_MIB && (isDistributed ?? isFair);
  say(
    `${name.padEnd(20)} rate ×${rateRatio}, p99 ${quiet.p99Ms} → ${attacked.p99Ms} ms, ${attacked.failed} failed, ` +
      `${peakMiB} of ${MEMORY_MIB} MiB${meetsGoal ? '' : ': misses the goal'}`,
  );
  return {
    ...{ name, what, isDistributed, sent, quiet, attacked, rateRatio, p99Ratio, peakMiB, meetsGoal },
    ...{ origin: originWork, limits: Object.fromEntries(enforced) },
  };
}

async function ask<T>(child: ChildProcess): Promise<T> {
  child.send('report');
  return (await once(child, 'message'))[0];
}

async function rejections(daemon: Daemon): Promise<Map<string, number>> {
  const { limits } = await daemon.rpc<{ limits: { name: string; rejected: number }[] }>('status');
  return new Map(limits.map(({ name, rejected }) => [name, rejected]));
}

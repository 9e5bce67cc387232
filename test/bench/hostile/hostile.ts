import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { median, rounded, spread } from '../statistics.ts';
import type { Effort } from './attacker.ts';
import { ATTACKS, type Attack } from './attacks.ts';
import type { OriginWork } from './origin.ts';
import { Stage } from './stage.ts';

/**
 * Measures ordinary clients of a real daemon in rounds, each without and then with an attack. Ratios are medians of the
 * rounds, but a failed request or too much memory in any round misses the goal.
 * `npm run bench -- hostile long-vary dns-flood` selects attacks.
 */

const MEMORY_MIB = Number(process.env.BENCH_MEMORY_MIB ?? 512);
/** Duration of the attack in each round. The long round lets connections and queues build up. */
const ROUNDS_MS = (process.env.BENCH_SECONDS ?? '1.8,1.8,7.4').split(',').map((text) => 1000 * Number(text));
const QUIET_MS = 1_000;
const WARM_MS = 5_000;
/** Time after an attack by which the origin should no longer work for it. */
const AFTER_MS = 1_000;
/** An attacker that falls behind its rate proves nothing, so it must reach `pace`. */
const GOAL = { rateRatio: 0.8, p99Ratio: 3, pace: 0.95 };

export async function run({ cases }: { readonly cases: readonly string[] }): Promise<BenchResult> {
  const unknown = cases.find((name) => !ATTACKS[name]);
  if (unknown) throw new Error(`unknown attack ${unknown}; choose from ${Object.keys(ATTACKS).join(', ')}`);
  const chosen = Object.entries(ATTACKS).filter(([name, { isOptional }]) =>
    cases.length === 0 ? !isOptional : cases.includes(name),
  );
  const attacks: Awaited<ReturnType<typeof measure>>[] = [];
  // Attacks share a daemon, so whatever one leaves in memory counts against the later ones.
  for (const [scheme, group] of Map.groupBy(chosen, ([, attack]) => attack.scheme ?? 'http')) {
    const stage = await Stage.open(scheme, MEMORY_MIB);
    try {
      await stage.visit(WARM_MS);
      for (const [name, attack] of group) attacks.push(await measure(stage, name, attack));
    } finally {
      await stage.close();
    }
  }
  const judged = attacks.filter(({ isDistributed }) => !isDistributed);
  const worst = (judged.length > 0 ? judged : attacks).reduce((a, b) => (b.rateRatio < a.rateRatio ? b : a));
  const typical = worst.rounds.find(({ rateRatio }) => rateRatio === worst.rateRatio)!;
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
    ours: typical.attacked.rate,
    peer: typical.quiet.rate,
    ratio: worst.rateRatio,
    runs: judged.map(({ rateRatio }) => rateRatio),
    ...details,
  };
}

async function measure(stage: Stage, name: string, { what, isDistributed }: Attack) {
  const before = await stage.rejections();
  const rounds: Awaited<ReturnType<typeof round>>[] = [];
  for (const ms of ROUNDS_MS) rounds.push(await round(stage, name, ms));
  await sleep(AFTER_MS);
  const origin = await ask<OriginWork>(stage.origin);
  const enforced = [...(await stage.rejections())]
    .map(([limit, count]) => [limit, count - (before.get(limit) ?? 0)] as const)
    .filter(([, count]) => count > 0);
  const peakMiB = stage.takePeakMiB();
  const all = (field: keyof typeof GOAL) => rounds.map((each) => each[field]);
  const [rateRatio, p99Ratio, pace] = [
    median(all('rateRatio')),
    median(all('p99Ratio')),
    median(all('pace')),
  ];
  const [rateSpread, p99Spread] = [spread(all('rateRatio')), spread(all('p99Ratio'))];
  const failed = rounds.reduce((sum, { quiet, attacked }) => sum + quiet.failed + attacked.failed, 0);
  const isFair = rateRatio >= GOAL.rateRatio && p99Ratio <= GOAL.p99Ratio;
  const meetsGoal = peakMiB < MEMORY_MIB && failed === 0 && pace >= GOAL.pace && (isDistributed ?? isFair);
  say(
    `${name.padEnd(20)} rate ×${rateRatio} (${rateSpread.join('–')}), p99 ×${p99Ratio} (${p99Spread.join('–')}), ` +
      `${failed} failed, ${peakMiB} of ${MEMORY_MIB} MiB` +
      `${pace < GOAL.pace ? `, attacker at ×${pace} of its rate` : ''}${meetsGoal ? '' : ': misses the goal'}`,
  );
  return {
    name,
    what,
    isDistributed,
    rateRatio,
    rateSpread,
    p99Ratio,
    p99Spread,
    failed,
    peakMiB,
    meetsGoal,
    rounds,
    origin,
    limits: Object.fromEntries(enforced),
  };
}

async function round(stage: Stage, name: string, attackMs: number) {
  const attacker = await stage.attacker(name);
  const quiet = await stage.visit(QUIET_MS);
  attacker.send('start');
  const attacked = await stage.visit(attackMs);
  const { sent, pace } = await ask<Effort>(attacker);
  attacker.kill();
  await once(attacker, 'exit');
  return {
    attackMs,
    sent,
    pace: rounded(pace, 2),
    quiet,
    attacked,
    rateRatio: rounded(attacked.rate / quiet.rate, 2),
    p99Ratio: rounded(attacked.p99Ms / quiet.p99Ms, 2),
  };
}

async function ask<T>(child: ChildProcess): Promise<T> {
  child.send('report');
  return (await once(child, 'message'))[0];
}

import type { TrialReport } from '../../../protocol/admin/canary/reports.ts';
import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import { hitWarnings, sumOfFigures } from '../../../protocol/admin/canary/verdict.ts';
import { coded, codeOf } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { HOLD_MS } from '../../admin/canary/canary.ts';
import type { Plan } from '../../admin/canary/plan.ts';
import type { Committed, Target } from './target.ts';

/** Intervals at which the hold is extended, and the trial is watched, ms. */
const EXTEND_MS = HOLD_MS / 4;
const WATCH_MS = 500;

export interface RunOptions {
  readonly clock: Clock;
  readonly dryRun: boolean;
  readonly force: boolean;
  /** Undefined for no trial. */
  readonly trialMs: number | undefined;
  /** Longest wait for another run, ms. */
  readonly waitMs: number;
  readonly requests: readonly SampledRequest[] | undefined;
  /** Ends a trial. */
  readonly signal: AbortSignal;
}

export type Trial = TrialReport & { readonly pop: string };

export interface RunResult extends Omit<Plan, 'changesSites'>, Committed {
  readonly outcome: 'applied' | 'unchanged' | 'planned' | 'refused' | 'rolled-back' | 'incomplete';
  readonly previousVersion: number | null;
  readonly warnings: string[];
  readonly trial: Trial | null;
  /** Names of the PoPs whose certificates were renewed. */
  readonly renewed: readonly string[];
}

/** Learns of each step as it happens. */
export interface Progress {
  waiting(): void;
  planned(plan: Plan, version: number | null): void;
  /** `report` is undefined at the start. */
  trying(pop: string, durationMs: number, report?: TrialReport): void;
  tried(trial: Trial): void;
}

/** Takes a change through its steps, and closes the target. Nothing has changed if it throws. */
export async function runChange(target: Target, options: RunOptions, progress: Progress): Promise<RunResult> {
  let stopExtending: (() => void) | undefined;
  let extended = Promise.resolve();
  const keepExtending = (): void => {
    stopExtending = options.clock.after(EXTEND_MS, () => {
      extended = target.hold().catch(() => undefined);
      keepExtending();
    });
  };
  try {
    if (!options.dryRun) {
      await waitForHold(target, options, progress);
      keepExtending();
    }
    return await steps(target, options, progress);
  } finally {
    stopExtending?.();
    // A hold that arrives after the release would keep the next run waiting.
    await extended;
    await target.close();
  }
}

async function steps(target: Target, options: RunOptions, progress: Progress): Promise<RunResult> {
  // 1 and 2: the difference, and its effect.
  const { version, changesSites, ...plan } = await target.plan(options.requests);
  progress.planned({ ...plan, changesSites }, version);
  const isUnchanged = plan.differences.length === 0;
  const result = { ...plan, previousVersion: version, version, acknowledged: [], missing: [], renewed: [] };
  if (plan.risks.length > 0 && !options.force) return { outcome: 'refused', ...result, trial: null };
  if (options.dryRun) return { outcome: isUnchanged ? 'unchanged' : 'planned', ...result, trial: null };

  // 3: the trial.
  const { trialMs } = options;
  const trial =
    changesSites && trialMs !== undefined ? await runTrial(target, trialMs, options, progress) : null;
  if (trial) progress.tried(trial);
  if (trial?.state === 'failed') return { outcome: 'rolled-back', ...result, trial };

  // 4: the acknowledgments. A renewal comes first, because PoPs with expired certificates have no peers.
  const warnings = trial ? hitWarnings(trial) : [];
  const renewed = await target.renew().catch((error: unknown) => {
    warnings.push(`certificates were not renewed: ${coded(error).message}`);
    return [];
  });
  const committed = await target.commit();
  const outcome = isUnchanged ? 'unchanged' : committed.missing.length > 0 ? 'incomplete' : 'applied';
  return {
    outcome,
    ...result,
    ...committed,
    trial,
    renewed,
    warnings: [...plan.warnings, ...warnings, ...committed.warnings],
  };
}

async function waitForHold(target: Target, { clock, waitMs }: RunOptions, progress: Progress): Promise<void> {
  const deadline = clock.monotonic() + waitMs;
  for (let attempt = 0; ; attempt += 1) {
    try {
      return await target.hold();
    } catch (error) {
      if (codeOf(error) !== 'CHANGE_BUSY' || clock.monotonic() >= deadline) throw error;
    }
    if (attempt === 0) progress.waiting();
    await sleep(clock, 2 * WATCH_MS);
  }
}

async function runTrial(
  target: Target,
  durationMs: number,
  { clock, signal }: RunOptions,
  progress: Progress,
): Promise<Trial> {
  const pop = await target.try(durationMs);
  progress.trying(pop, durationMs);
  const none = sumOfFigures([]);
  let last: TrialReport = { state: 'running', elapsedMs: 0, before: none, during: none, reasons: [] };
  let heardAt = clock.monotonic();
  const failed = (reason: string): Trial => ({ ...last, pop, state: 'failed', reasons: [reason] });
  while (last.state === 'running') {
    await sleep(clock, WATCH_MS);
    if (signal.aborted) return failed('the command was interrupted');
    try {
      const report = await target.watch();
      if (!report) return failed(`${pop} has restarted, or has not heard from this command`);
      [last, heardAt] = [report, clock.monotonic()];
      if (report.state === 'running') progress.trying(pop, durationMs, report);
    } catch (error) {
      if (clock.monotonic() - heardAt > HOLD_MS)
        return failed(`${pop} no longer replies (${coded(error).message})`);
    }
  }
  return { ...last, pop };
}

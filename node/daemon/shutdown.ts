import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { atMost } from '../../protocol/core/ports/waiting.ts';

/** One step of the shutdown, with its deadline in real ms. */
export interface ShutdownPhase {
  readonly name: string;
  readonly deadlineMs: number;
  run(): Promise<void> | void;
}

/**
 * Returns a function that runs the phases in order, once, and returns whether all succeeded. A phase that fails or
 * times out is logged, and the later phases still run.
 */
export function shutdown(
  phases: readonly ShutdownPhase[],
  deps: { clock: Clock; log: Log },
): () => Promise<boolean> {
  let running: Promise<boolean> | undefined;
  const close = async () => {
    let clean = true;
    for (const phase of phases) {
      const startedAt = deps.clock.monotonic();
      const outcome = await within(phase, deps.clock);
      const tookMs = Math.round(deps.clock.monotonic() - startedAt);
      if (outcome === 'done') deps.log.debug('shutdown phase done', { phase: phase.name, tookMs });
      else {
        clean = false;
        deps.log.warn('shutdown phase failed', { phase: phase.name, tookMs, reason: outcome });
      }
    }
    return clean;
  };
  return () => {
    running ??= close();
    return running;
  };
}

async function within(phase: ShutdownPhase, clock: Clock): Promise<string> {
  const work = (async () => {
    await phase.run();
    return 'done';
  })().catch((error: unknown) => String(error));
  return (await atMost(clock, phase.deadlineMs, work)) ?? `timed out after ${phase.deadlineMs} ms`;
}

import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { ActorContext, Behavior } from './actor.ts';
import { Cell } from './cell.ts';

/** How long the actor may take to release what it holds, real ms. */
const STOP_MS = 60_000;

const ignore = (): void => undefined;
const log: Log = { debug: ignore, info: ignore, warn: ignore, error: ignore, child: () => log };
const metrics = { count: ignore, gauge: ignore, observe: ignore };

/**
 * Runs the one actor of a command until it calls `finish`. The user is its supervisor: a failure is thrown instead of
 * logged, and nothing restarts.
 */
export async function runAlone<M, R>(
  name: string,
  clock: Clock,
  create: (context: ActorContext<M>, finish: (result: R) => void) => Behavior<M>,
): Promise<R> {
  const { promise, resolve, reject } = Promise.withResolvers<R>();
  const cell = new Cell<M>(
    name,
    { capacity: 64, overflow: 'refuse' },
    { clock, log, metrics, yieldTurn: () => sleep(clock, 0) },
  );
  cell.define((context) => create(context, resolve));
  cell.onFailure = reject;
  cell.start().catch(reject);
  return promise.finally(() => cell.stop(STOP_MS));
}

import { setTimeout } from 'node:timers/promises';
import type { LoadRequest } from '../load/load.ts';
import type { ClientResult, DemoClients } from './clients.ts';

/** The demand clock of a run: demand time = `offset` + `speed` × real time, both in Unix ms. */
export interface DemandTime {
  readonly offset: number;
  readonly speed: number;
}

/** The clock that shows `demandAt` at the real time `realAt`. */
export const demandTime = (demandAt: number, realAt: number, speed: number): DemandTime => ({
  offset: Math.round(demandAt - speed * realAt),
  speed,
});

/** Real time (Unix ms) at which the demand clock shows `demandAt`. */
const realAt = (time: DemandTime, demandAt: number): number => (demandAt - time.offset) / time.speed;

/** How far requests were behind schedule because the machine could not keep up, real ms. */
export interface Lateness {
  readonly meanMs: number;
  readonly mostMs: number;
}

/**
 * Sends each request at its demand time and passes the result to `onResult`. Resolves after the last response, or when
 * `signal` is aborted.
 */
export async function play(
  requests: readonly LoadRequest[],
  time: DemandTime,
  clients: Pick<DemoClients, 'send'>,
  options: { readonly onResult: (result: ClientResult) => void; readonly signal?: AbortSignal },
): Promise<Lateness> {
  const pending = new Set<Promise<void>>();
  let sum = 0;
  let most = 0;
  let sent = 0;
  let now = Date.now();
  for (const request of requests) {
    const due = realAt(time, request.at);
    while (now < due && !options.signal?.aborted) {
      await pause(due - Date.now(), options.signal);
      now = Date.now();
    }
    if (options.signal?.aborted) break;
    sum += now - due;
    most = Math.max(most, now - due);
    sent += 1;
    const response: Promise<void> = clients.send(request).then((result) => {
      pending.delete(response);
      options.onResult(result);
    });
    pending.add(response);
  }
  await Promise.race([Promise.all(pending), aborted(options.signal)]);
  return { meanMs: sent === 0 ? 0 : sum / sent, mostMs: most };
}

const aborted = (signal: AbortSignal | undefined): Promise<void> =>
  new Promise((resolve) => {
    if (signal?.aborted) resolve();
    else signal?.addEventListener('abort', () => resolve(), { once: true });
  });

/** Waits for `ms`, but at least 1 ms. Resolves immediately when `signal` is aborted. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  return setTimeout(Math.max(1, ms), undefined, { signal }).catch(() => undefined);
}

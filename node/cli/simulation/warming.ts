import { concurrencyOf } from '../../../protocol/placement/origin-pace.ts';
import { weightsOf } from '../../../protocol/placement/rate-weights.ts';
import type { CopyOrder, Worth } from '../../../protocol/placement/utility.ts';
import { PULLS_MAX, SETTLE_MS } from '../../../protocol/placement/warming.ts';
import type { Replay } from './replay.ts';

/** Fetches again what a purge has removed from a PoP. The replayed origin never fails, so the pace is the full one. */
export function warmAfterPurge(replay: Replay, pop: number, worth: Worth, lost: readonly number[]): void {
  replay.schedule(replay.now + SETTLE_MS / 1000, () =>
    copyInTurn(replay, pop, worth, worth.warm('purge', lost, replay.now), concurrencyOf(replay.trace.pops)),
  );
}

/** Fills a new PoP with what its peers store. */
export function warmNewPop(replay: Replay, pop: number, worth: Worth, peers: readonly Worth[]): void {
  if (peers.length === 0) return;
  worth.weights.replace(weightsOf(peers.map(({ weights }) => weights.sums)));
  const offered = new Set(storedAnywhere(replay));
  copyInTurn(replay, pop, worth, worth.warm('join', [...offered], replay.now), PULLS_MAX);
}

const storedAnywhere = (replay: Replay): number[] =>
  Array.from({ length: replay.trace.pops }, (_, pop) => replay.stored(pop)).flat();

function copyInTurn(
  replay: Replay,
  pop: number,
  worth: Worth,
  orders: readonly CopyOrder[],
  concurrency: number,
): void {
  const waiting = orders.toReversed();
  const next = () => {
    let order = waiting.pop();
    while (order && replay.has(pop, order.resource)) order = waiting.pop();
    if (!order) return;
    replay.copy(pop, order.resource);
    worth.copied(order, replay.now);
    replay.schedule(replay.readyAt(pop, order.resource), next);
  };
  for (let started = 0; started < concurrency; started += 1) next();
}

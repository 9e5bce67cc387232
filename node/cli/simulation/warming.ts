import { concurrencyOf } from '../../../protocol/placement/origin-pace.ts';
import { weightsOf } from '../../../protocol/placement/rate-weights.ts';
import type { ReplicationOrder, Utility } from '../../../protocol/placement/utility.ts';
import { PULLS_MAX, SETTLE_MS } from '../../../protocol/placement/warming.ts';
import type { Replay } from './replay.ts';

/** Fetches again what a purge has removed from a PoP. The replayed origin never fails, so the pace is the full one. */
export function warmAfterPurge(replay: Replay, pop: number, utility: Utility, lost: readonly number[]): void {
  replay.schedule(replay.now + SETTLE_MS / 1000, () =>
    replicateInTurn(
      replay,
      pop,
      utility,
      utility.warm('purge', lost, replay.now),
      concurrencyOf(replay.trace.pops),
    ),
  );
}

/** Fills a new PoP with what its peers store. */
export function warmNewPop(replay: Replay, pop: number, utility: Utility, peers: readonly Utility[]): void {
  if (peers.length === 0) return;
  utility.weights.replace(weightsOf(peers.map(({ weights }) => weights.sums)));
  const offered = new Set(storedAnywhere(replay));
  replicateInTurn(replay, pop, utility, utility.warm('join', [...offered], replay.now), PULLS_MAX);
}

const storedAnywhere = (replay: Replay): number[] =>
  Array.from({ length: replay.trace.pops }, (_, pop) => replay.stored(pop)).flat();

function replicateInTurn(
  replay: Replay,
  pop: number,
  utility: Utility,
  orders: readonly ReplicationOrder[],
  concurrency: number,
): void {
  const waiting = orders.toReversed();
  const next = () => {
    let order = waiting.pop();
    while (order && replay.has(pop, order.resource)) order = waiting.pop();
    if (!order) return;
    replay.carryOut(pop, utility, order);
    replay.schedule(replay.readyAt(pop, order.resource), next);
  };
  for (let started = 0; started < concurrency; started += 1) next();
}

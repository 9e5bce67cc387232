import type { Random } from '../../../../protocol/core/ports/random.ts';
import type { ClientResult } from '../cluster/clients.ts';
import { pause } from '../cluster/player.ts';
import type { DemoPop, DemoPopState } from '../cluster/pop.ts';
import { below, DEMO_HOST, itemAt, type LoadRequest } from '../load/load.ts';
import { type DrillContext, requestFromAll } from './purge.ts';

/** The outcome for a PoP that was killed, missed a purge and restarted. */
export interface RestartDrill {
  readonly pop: string;
  /** Real ms from the restart until the PoP was ready, and from then until its purges were in sync. */
  readonly readyMs: number;
  readonly caughtUpMs: number;
  readonly caughtUp: boolean;
  /** Number of requests to the cluster while the PoP was down, and of successful responses. */
  readonly askedMeanwhile: number;
  readonly servedMeanwhile: number;
  /** Number of requests to the restarted PoP for the purged path, and of outdated responses. */
  readonly askedAfter: number;
  readonly staleAnswers: number;
  /** Number of demand series and of replicas, before and after. */
  readonly seriesBefore: number;
  readonly seriesAfter: number;
  readonly replicasBefore: number;
  readonly replicasAfter: number;
  readonly restored: boolean;
}

interface RestartContext extends DrillContext {
  readonly random: Random;
  /** Requests to sample from while the PoP is down. */
  readonly traffic: readonly LoadRequest[];
  readonly onResult: (result: ClientResult) => void;
}

const CATCH_UP_MS = 30_000;
const POLL_MS = 100;
/** Downtime after the purge, and the interval between requests while the PoP is down, real ms. */
const AWAY_MS = 1_000;
const TRAFFIC_GAP_MS = 25;
/** Minimum share of series and replicas to be restored. The last window may be lost, and some replicas are purged. */
const RESTORED_SHARE = 0.9;

/** Kills a PoP, purges `path` while it is down, restarts it, and checks its responses and its state. */
export async function restartDrill(
  victim: DemoPop,
  path: string,
  context: RestartContext,
): Promise<RestartDrill> {
  await requestFromAll([path], context);
  const before = await victim.state();
  await victim.kill();
  const others = context.pops.filter((pop) => pop !== victim);
  const away = new AbortController();
  const meanwhile = traffic(context, away.signal);
  const version = await context.change(path);
  await itemAt(others, 0).purge({ url: `http://${DEMO_HOST}${path}` }, false);
  await pause(AWAY_MS);
  away.abort();
  const served = await meanwhile;

  const began = performance.now();
  await victim.start();
  const readyMs = performance.now() - began;
  const fresh = context.expected.hash(path, version);
  let askedAfter = 0;
  let staleAnswers = 0;
  let state: DemoPopState | undefined;
  let caughtUp = false;
  const ready = performance.now();
  while (!caughtUp && performance.now() - ready < CATCH_UP_MS) {
    const [response] = await requestFromAll([path], { pops: [victim], clients: context.clients });
    askedAfter += 1;
    if (response?.status === 200 && response.hash !== fresh) staleAnswers += 1;
    state = await victim.state().catch(() => undefined);
    caughtUp = state !== undefined && state.peersConnected >= before.peersConnected && state.purgesInStep;
    if (!caughtUp) await pause(POLL_MS);
  }
  const caughtUpMs = performance.now() - ready;
  const [last] = await requestFromAll([path], { pops: [victim], clients: context.clients });
  askedAfter += 1;
  // After the PoP has caught up, an error response also counts as a failure.
  if (last?.hash !== fresh) staleAnswers += 1;
  const seriesAfter = state?.series ?? 0;
  const replicasAfter = state?.replicas ?? 0;
  return {
    pop: victim.name,
    readyMs,
    caughtUpMs,
    caughtUp,
    ...served,
    askedAfter,
    staleAnswers,
    seriesBefore: before.series,
    seriesAfter,
    replicasBefore: before.replicas,
    replicasAfter,
    restored:
      seriesAfter > 0 &&
      seriesAfter >= RESTORED_SHARE * before.series &&
      replicasAfter >= RESTORED_SHARE * before.replicas,
  };
}

async function traffic(
  context: RestartContext,
  signal: AbortSignal,
): Promise<{ askedMeanwhile: number; servedMeanwhile: number }> {
  let askedMeanwhile = 0;
  let servedMeanwhile = 0;
  const pending: Promise<void>[] = [];
  while (!signal.aborted && context.traffic.length > 0) {
    const request = itemAt(context.traffic, below(context.random, context.traffic.length));
    askedMeanwhile += 1;
    pending.push(
      context.clients.send(request).then((result) => {
        if (result.status === 200) servedMeanwhile += 1;
        context.onResult(result);
      }),
    );
    await pause(TRAFFIC_GAP_MS, signal);
  }
  await Promise.all(pending);
  return { askedMeanwhile, servedMeanwhile };
}

import type { NumberedPurge, PurgeLog } from '../../../../actors/invalidation/purge-log.ts';
import { PURGES_PER_WRITE, type PurgeQueue } from '../../../../actors/invalidation/purge-queue.ts';
import type { SiteId } from '../../../../protocol/core/ids.ts';
import { atMost } from '../../../../protocol/core/ports/waiting.ts';
import type { Purge } from '../../../../protocol/purge/invalidation/purge.ts';
import type { PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import type { Acknowledged } from '../../../../protocol/purge/notices/acknowledgments.ts';
import type { Store } from '../../../storage/storage.ts';
import { deliver } from './delivery.ts';
import { awaitFronts, type FrontDeliveryNeeds } from './front-delivery.ts';

export interface PurgeOrderNeeds extends FrontDeliveryNeeds {
  readonly purgeLog: PurgeLog;
  readonly purgeQueue: Pick<PurgeQueue, 'admits' | 'add' | 'save'>;
  readonly store: Pick<Store, 'purges'>;
}

/** One target that a caller has named. Only PoPs with a site's secret can match its purges, so each site gets its own. */
export interface PurgeOrder extends Pick<NumberedPurge, 'kind' | 'target' | 'soft'> {
  readonly sites: readonly SiteId[];
  readonly scopes: readonly PurgeScope[];
}

export interface PurgeOptions {
  /** The caller, for the log. */
  readonly by: string;
  readonly wait: boolean;
  /** Whether the wait includes purges that are above the budget. */
  readonly waitsForBudget: boolean;
  readonly timeoutMs: number;
}

export type PurgeOutcome = Awaited<ReturnType<typeof awaitFronts>> & {
  /** For each order, its highest number, or 0 while a part of it waits for the budget. */
  readonly seqs: readonly number[];
};

interface OrderProgress {
  readonly order: PurgeOrder;
  /** The number of its last notice in each write. */
  readonly seqs: number[];
  readonly queued: Set<Promise<Acknowledged>>;
}

/** Carries out the purges of one request, which share their writes and one wait. Resolves when all are durable. */
export async function purgeTogether(
  daemon: PurgeOrderNeeds,
  orders: readonly PurgeOrder[],
  options: PurgeOptions,
): Promise<PurgeOutcome> {
  const { clock, purgeQueue } = daemon;
  const [at, deadline] = [Math.floor(clock.now()), clock.monotonic() + options.timeoutMs];
  const all = orders.map((order): OrderProgress => ({ order, seqs: [], queued: new Set() }));
  const writes: OrderProgress[][] = [];
  let isWaiting = false;
  const { seqs, delivery } = await deliver(daemon, requestsFor(daemon, all, writes), options, async () => {
    const queued = all.flatMap((one) => [...one.queued]);
    if (queued.length === 0) return [];
    await purgeQueue.save();
    const budgetWaitMs = options.waitsForBudget ? Math.max(0, deadline - clock.monotonic()) : 0;
    const results = await atMost(clock, budgetWaitMs, Promise.all(queued));
    isWaiting = !results;
    if (results) return [...new Set(results)];
    return [
      { issuer: daemon.identity.self, seq: 0, acknowledged: new Map(), missing: [], refused: new Set() },
    ];
  });
  // The notices of one write have consecutive numbers.
  for (const [index, owners] of writes.entries())
    for (const [owner, place] of new Map(owners.map((one, place) => [one, place])))
      owner.seqs.push((seqs[index] ?? 0) - (owners.length - 1 - place));
  const known = new Map(delivery.acknowledged.map(({ pop, afterMs }) => [pop, afterMs]));
  const log = async (some: readonly OrderProgress[]) => {
    for (const one of some) one.seqs.push(...new Set((await Promise.all(one.queued)).map(({ seq }) => seq)));
    await daemon.purgeLog.add(
      some.map((one) => loggedAs(one, at, options.by)),
      known,
    );
  };
  const isOpen = ({ queued }: OrderProgress) => isWaiting && queued.size > 0;
  void log(all.filter(isOpen));
  await log(all.filter((one) => !isOpen(one)));
  const missing = delivery.missing.map((pop) =>
    isWaiting && ['PEER_TIMEOUT', 'not-awaited'].includes(pop.code) ? { ...pop, code: 'PURGE_LIMITED' } : pop,
  );
  const applied = { ...delivery, missing, fronts: [] };
  return {
    ...(options.wait ? await awaitFronts(daemon, applied, options.timeoutMs) : applied),
    seqs: all.map((one) => (isOpen(one) ? 0 : Math.max(...one.seqs))),
  };
}

function loggedAs(
  { order: { kind, target, soft, sites }, seqs }: OrderProgress,
  at: number,
  by: string,
): NumberedPurge {
  return { at, kind, target, soft, site: sites.length === 1 ? (sites[0] ?? null) : null, by, seqs };
}

/** Yields the purges within the budget, and queues the others. Adds the order of each yielded purge to `writes`. */
function* requestsFor(
  { store: { purges }, purgeQueue }: PurgeOrderNeeds,
  all: readonly OrderProgress[],
  writes: OrderProgress[][],
) {
  const due: { readonly purge: Purge; readonly owner: OrderProgress }[] = [];
  const request = () => {
    writes.push(due.map(({ owner }) => owner));
    return { kind: purges.name, bodies: due.splice(0).map(({ purge }) => purge) };
  };
  for (const owner of all) {
    const { sites, scopes, soft } = owner.order;
    for (const site of sites) {
      const whole = purges.hashesOf(site)?.all;
      for (const purge of scopes.flatMap((scope) => purges.purgesFor(site, scope, soft))) {
        if (purgeQueue.admits(purge)) due.push({ purge, owner });
        else owner.queued.add(purgeQueue.add(purge, whole?.site === purge.target.site ? whole : undefined));
      }
      if (due.length >= PURGES_PER_WRITE) yield request();
    }
  }
  if (due.length > 0) yield request();
}

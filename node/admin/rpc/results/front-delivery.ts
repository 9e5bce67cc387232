import * as v from 'valibot';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { FRONT_STATES } from '../../../../protocol/purge/invalidation/fronts.ts';
import type { ClusterFronts } from '../../../http/front/cluster-fronts.ts';
import { decimal, table } from '../../../platform/terminal.ts';
import { type DeliveryNeeds, type PurgeDelivery, popFields } from './delivery.ts';
import { choice, list, nullable, number, text } from './fields.ts';

export const fronts = list(
  v.object({
    ...popFields,
    kind: text('Value of `front.kind`'),
    state: choice(
      FRONT_STATES,
      'Whether the front was cleared by a downstream purge, by the expiry of its leases, or not',
    ),
    afterMs: number('Time from the call to this result, real ms'),
    reason: nullable(text('Why the front is not clear')),
  }),
  'Caches in front of the PoPs that have applied the purge; empty unless the call waited',
);
type Fronts = v.InferOutput<typeof fronts>;

export interface FrontDeliveryNeeds extends DeliveryNeeds {
  readonly fronts: Pick<ClusterFronts, 'clearance'>;
}

/** Waits for the fronts of the PoPs that have applied a purge. A PoP whose front is not cleared counts as missing. */
export async function awaitFronts(
  daemon: FrontDeliveryNeeds,
  delivered: PurgeDelivery,
  timeoutMs: number,
): Promise<PurgeDelivery & { fronts: Fronts }> {
  const startedAt = daemon.clock.monotonic() - delivered.tookMs;
  const elapsed = () => daemon.clock.monotonic() - startedAt;
  const waitMs = Math.max(0, Math.floor(timeoutMs - delivered.tookMs));
  const reports = delivered.acknowledged.map(async ({ pop, name }) => {
    const report = await daemon.fronts.clearance(pop as PopId, waitMs);
    return report ? [{ pop, name, ...report, reason: report.reason || null, afterMs: elapsed() }] : [];
  });
  const rows = (await Promise.all(reports)).flat();
  const failed = rows.filter(({ state }) => state === 'not-cleared');
  return {
    ...delivered,
    acknowledged: delivered.acknowledged.filter(({ pop }) => !failed.some((front) => front.pop === pop)),
    missing: [
      ...delivered.missing,
      ...failed.map(({ pop, name }) => ({ pop, name, code: 'FRONT_UNREACHABLE' })),
    ],
    fronts: rows,
    tookMs: elapsed(),
  };
}

export const frontTable = (rows: Fronts): string =>
  table(
    ['front of', 'kind', 'state', ''],
    rows.map(({ name, kind, state, afterMs, reason }) => [
      name,
      kind,
      state,
      reason ?? `${decimal(afterMs)} ms`,
    ]),
  );

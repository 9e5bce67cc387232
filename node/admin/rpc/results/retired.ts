import * as v from 'valibot';
import type { ReplicaUtility } from '../../../../protocol/placement/replica-utility.ts';
import type { MetricsRegistry } from '../../../platform/metrics.ts';
import { choice, count, list, nullable, number, text } from './fields.ts';

/** Result fields that are kept only for programs written against an earlier release. */

const RETIRED = 'Retired';

const tuning = v.object({
  site: text(RETIRED),
  region: text(RETIRED),
  accuracy: number(RETIRED),
  threshold: number(RETIRED),
  safetyFactor: number(RETIRED),
  targets: count(RETIRED),
  fillShare: number(RETIRED),
  wasteTarget: number(RETIRED),
  replanHeights: number(RETIRED),
  usedBytes: count(RETIRED),
  unusedBytes: count(RETIRED),
});

const mirrored = v.object({
  pairs: count('Replicas that were used or evicted since the start'),
  usedPairs: count('Replicas that were used since the start'),
  bytes: count('Sum of `usedBytes` and `evictedBytes` in `copies`'),
  usedBytes: count('Sum of `usedBytes` in `copies`'),
  immatureBytes: count('Sum of `waitingBytes` in `copies`'),
  speculativePairs: count('Replicas for bursts that were stored since the start'),
  speculativeUsedPairs: count('Replicas for bursts that were used since the start'),
});

export const accuracyFields = {
  mirrored: v.pipe(mirrored, v.description('Retired; see `copies`')),
  tunings: list(tuning, 'Retired; always empty'),
  safetyFactor: number('Retired; always 1'),
  threshold: number('Retired; always 0'),
};

export async function accuracyValues(
  { copies }: Pick<ReplicaUtility, 'copies'>,
  metrics: Pick<MetricsRegistry, 'value'>,
): Promise<v.InferOutput<v.ObjectSchema<typeof accuracyFields, undefined>>> {
  const sum = (field: 'bytes' | 'usedBytes' | 'evictedBytes' | 'uses' | 'evictions'): number =>
    copies.reduce((total, one) => total + one[field], 0);
  const settledBytes = sum('usedBytes') + sum('evictedBytes');
  return {
    mirrored: {
      pairs: sum('uses') + sum('evictions'),
      usedPairs: sum('uses'),
      bytes: settledBytes,
      usedBytes: sum('usedBytes'),
      immatureBytes: sum('bytes') - settledBytes,
      speculativePairs: await metrics.value('mirror_outcomes_total', {
        outcome: 'mirrored',
        source: 'speculative',
      }),
      speculativeUsedPairs: copies.find(({ kind }) => kind === 'burst')?.uses ?? 0,
    },
    tunings: [],
    safetyFactor: 1,
    threshold: 0,
  };
}

export const placementFields = {
  tier: choice(['memory', 'disk'], 'Retired; always disk'),
  value: number('Retired; always 0'),
};

export const PLACEMENT_VALUES = { tier: 'disk', value: 0 } as const;

export const targetFields = {
  action: choice(['held', 'pull', 'skipped'], 'Retired; held if it stores the resource, otherwise pull'),
  code: nullable(text('Retired; always null')),
};

export const targetValues = (held: boolean): { action: 'held' | 'pull'; code: null } => ({
  action: held ? 'held' : 'pull',
  code: null,
});

import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import { cacheControlOf } from './cache-control.ts';
import { ageValue, explicitLifetime } from './freshness.ts';
import { namedHashOf } from './named-content.ts';
import type { ResponseHead } from './variants.ts';

interface Overruling {
  readonly key?: string;
  readonly lifetime?: Settings['lifetime'];
  readonly ignore?: Settings['ignore'];
}

/**
 * Limits the `ignore` of a preset to what a response allows. `now` is Unix ms.
 *
 * A preset knows only how URLs usually look. To it, the Go branch `v1.2.3-lts.info` is a version that never changes, while
 * the origin sends `max-age=60`. So a preset may supply or shorten a lifetime, but neither lengthen one nor overrule
 * `no-store`. The exception is content that is checked against the hash in its URL. The limit applies here, and not in the
 * files of the presets, so that it also holds for the presets embedded in signed charters.
 */
export function withinPresetLimits<Rule extends Overruling>(
  rule: Rule,
  { status, headers }: ResponseHead,
  now: number,
): Rule {
  if (status === 200 && namedHashOf(fileKeyOf((rule.key ?? '') as ResourceKey))) return rule;
  const ignore = rule.ignore?.filter((what) => what !== 'no-store');
  const ruledMs = rule.lifetime?.[status];
  if (ruledMs === undefined || !ignore?.includes('lifetime')) return { ...rule, ignore };
  const policy = cacheControlOf(headers);
  const stated = policy.directives.unqualified('no-cache') ? 0 : explicitLifetime(policy, headers, now);
  if (stated === undefined || 1000 * (stated - ageValue(headers)) > ruledMs) return { ...rule, ignore };
  // The lifetime 0 still lets a `no-cache` response be stored and revalidated.
  return { ...rule, ignore: ignore.filter((what) => what !== 'lifetime'), lifetime: { [status]: 0 } };
}

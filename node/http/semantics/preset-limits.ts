import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import { mayBeLink } from '../../../protocol/sites/url-tokens.ts';
import { cacheControlOf } from './cache-control.ts';
import { parseDate } from './date.ts';
import { firstOf } from './fields.ts';
import { ageValue, explicitLifetime } from './freshness.ts';
import { namedHashOf } from './named-content.ts';
import type { ResponseHead } from './variants.ts';

// A preset knows only how URLs usually look, so it may guess no more than a response allows. The limits apply here, and not
// in the files of the presets, so that they also hold for the presets embedded in signed charters.
//
// - To a preset, the Go branch `v1.2.3-lts.info` is a version that never changes, while the origin sends `max-age=60`. So it
//   may supply or shorten a lifetime, but neither lengthen one nor overrule `no-store`.
// - A URL with a token or an unknown parameter may be a link that expires, so the origin decides on each use.
// - A file that has just changed may still be growing. It is taken to stay as it is only for as long as it already has.
//   A hash proves that it is complete: that in its URL, in its index, or in the list of a preload.

/** Dates have whole seconds, and a crowd should still share one response, ms. */
const SETTLED_MIN_MS = 1_000;

/** Marks a response that has had the hash of a list. Clients do not get it, and `fingerprint.ts` does not compare it. */
export const PROVEN_FIELD = 'x-presage-cached-complete';

/** The settings of a URL that come from its preset. */
export interface FromPreset {
  readonly name: string;
  /** Whether it has given the `lifetime` for a status. */
  lifetime(status: number): boolean;
  readonly ignore: boolean;
  readonly staleIfError: boolean;
}

interface Overruling {
  readonly key?: string;
  readonly lifetime?: Settings['lifetime'];
  readonly ignore?: Settings['ignore'];
  readonly staleIfError?: Settings['staleIfError'];
  readonly preset?: FromPreset | undefined;
  readonly isOfHub?: boolean;
  /** Whether only the preset lets other clients have the response; see `cached-for.ts`. */
  readonly isGuessed?: boolean;
  /** Whether its lifetime is shortened because it has just changed. */
  readonly isUnsettled?: boolean;
}

/** Limits the settings of a preset for one response. `now` is Unix ms, and `knownMs` the time for which its bytes are known. */
export function withinPresetLimits<Rule extends Overruling>(
  given: Rule,
  response: ResponseHead,
  now: number,
  knownMs: number,
): Rule {
  const { preset } = given;
  if (!preset) return given;
  const { status, headers } = response;
  const key = fileKeyOf((given.key ?? '') as ResourceKey);
  const isNamed = status === 200 && namedHashOf(key) !== undefined;
  const control = cacheControlOf(headers);
  const stated = control.directives.unqualified('no-cache') ? 0 : explicitLifetime(control, headers, now);
  const rule = preset.ignore && !isNamed ? withoutOverruling(given, response, stated) : given;
  const ruledMs = rule.lifetime?.[status];
  const staleIfError = preset.staleIfError ? undefined : rule.staleIfError;
  const isLink = mayBeLink(key, preset.name, now);
  if (ruledMs === undefined || stated || !preset.lifetime(status)) {
    // The origin's lifetime may be that of the link, which an outage must not open again.
    return isLink && stated !== undefined ? { ...rule, staleIfError } : rule;
  }
  if (isLink) {
    // The lifetime 0 would let a response be stored whose own headers keep it out.
    return { ...rule, isGuessed: true, lifetime: stated === 0 ? rule.lifetime : { 200: 0 }, staleIfError };
  }
  const isProven = isNamed || rule.isOfHub || firstOf(headers, PROVEN_FIELD) !== undefined;
  const settledMs = isProven ? ruledMs : Math.max(SETTLED_MIN_MS, knownMs, unchangedMs(response, now));
  return {
    ...rule,
    isGuessed: true,
    isUnsettled: settledMs < ruledMs,
    lifetime: { [status]: Math.min(ruledMs, settledMs) },
  };
}

/** Limits `ignore`. `stated` is the origin's lifetime, seconds. */
function withoutOverruling<Rule extends Overruling>(
  rule: Rule,
  { status, headers }: ResponseHead,
  stated: number | undefined,
): Rule {
  const ignore = rule.ignore?.filter((what) => what !== 'no-store');
  const ruledMs = rule.lifetime?.[status];
  if (ruledMs === undefined || !ignore?.includes('lifetime')) return { ...rule, ignore };
  if (stated === undefined || 1000 * (stated - ageValue(headers)) > ruledMs) return { ...rule, ignore };
  // The lifetime 0 still lets a `no-cache` response be stored and revalidated.
  return { ...rule, ignore: ignore.filter((what) => what !== 'lifetime'), lifetime: { [status]: 0 } };
}

/** Returns the time since the date of a file, ms; infinite for a response without one. */
function unchangedMs({ headers }: ResponseHead, now: number): number {
  const [date = now, modified = Number.NEGATIVE_INFINITY] = ['date', 'last-modified'].map((name) =>
    parseDate(firstOf(headers, name) ?? '', now),
  );
  return date - modified;
}

import { removedHosts } from '../../../protocol/admin/canary/canary-sites.ts';
import { shareOf } from '../../../protocol/admin/canary/effect.ts';
import type { Effect, Preview } from '../../../protocol/admin/canary/reports.ts';
import { ORIGINS_MAX } from '../../../protocol/admin/canary/reports.ts';
import { type SampledRequest, testsHiddenValue } from '../../../protocol/admin/canary/sample.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { LIMIT_NAMES } from '../../../protocol/cluster/charter/limits.ts';
import type { Rule } from '../../../protocol/cluster/charter/rule.ts';
import { CONDITIONS } from '../../../protocol/cluster/charter/rule.ts';
import { SETTING_NAMES, type SettingName } from '../../../protocol/cluster/charter/rule-settings.ts';
import { rulesOf } from '../../../protocol/sites/effective-rules.ts';
import { originsOf, routesOf } from '../../../protocol/sites/origins.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { effectOf } from '../rehearsal/effect.ts';

/** Shares of a site's requests from which new errors, and a new bypass of cacheable ones, need `--force`. */
const ERRORS_SHARE = 0.1;
const BYPASS_SHARE = 0.5;
/** Share of new redirects from which a canary must show that clients follow them. */
const REDIRECTS_SHARE = 0.5;
/** Stands for any URL of a site without recent requests. */
const ANY_PATH = '/any/path';

/**
 * The keys of rules whose effect admission, the store or the origin shows in a rehearsal. Limits have warnings of their own.
 * A change of any other key needs a canary, so a key that is added later is safe without an entry here.
 */
const REHEARSED: ReadonlySet<SettingName> = new Set([
  'respond',
  'location',
  'body',
  'bypass',
  'cors',
  'authorize',
  ...LIMIT_NAMES,
  'responseHeaders',
  'lifetime',
  'maxLifetime',
  'ignore',
  'key',
  'harmlessHeaders',
  'origin',
  'originHost',
  'originTls',
  'originTimeout',
  'originAuth',
  'follow',
  'nextAfter404',
  'rewrite',
  'requestHeaders',
  'clientAddress',
]);

export interface Assessment {
  /** Why the change needs `--force`. */
  readonly risks: string[];
  /** What only a canary can show. */
  readonly warnings: string[];
}

/** Finds the risks of a change, from its sites and from the effects that the PoPs predict. */
export function assess(
  before: readonly Site[],
  after: readonly Site[],
  { effect, unreachable }: Pick<Preview, 'effect' | 'unreachable'>,
): Assessment {
  const [old, next] = [new Sites({ sites: before }), new Sites({ sites: after })];
  const kept = before.filter(({ id }) => next.ofId(id));
  const risks = [
    ...(after.length === 0 && before.length > 0 ? ['no site remains, so every request gets 421'] : []),
    ...before.filter(({ id }) => !next.ofId(id)).map(({ id }) => `the site ${id} is removed`),
    ...removedHosts(kept, after).map((host) => `the host ${host} is removed`),
    ...kept
      .filter((site) => site.private && !next.ofId(site.id)?.private)
      .map(({ id }) => `${id} is no longer private`),
    ...kept.flatMap(({ id, folders = [] }) =>
      folders
        .filter(({ path }) => !next.ofId(id)?.folders?.some((folder) => folder.path === path))
        .map(({ path }) => `the folder ${path} of ${id} is removed`),
    ),
  ];
  const idle = kept.filter(({ id }) => !effect.sites.some(({ site }) => site === id));
  const guessed = effectOf(
    old,
    next,
    idle.flatMap((site) => anyRequestOf(site, next)),
  );
  for (const { id } of kept) {
    risks.push(
      ...risksIn(effect, id, (share) => `${Math.round(100 * share)} % of the recent requests to ${id}`),
    );
    risks.push(...risksIn(guessed, id, () => `${id} has no recent requests, but a request for ${ANY_PATH}`));
  }
  const warnings =
    unreachable.length < ORIGINS_MAX
      ? []
      : [`further origins may fail too: a PoP lists only ${ORIGINS_MAX}, the worst first`];
  for (const site of after) {
    const known = old.ofId(site.id);
    for (const route of routesOf(site)) {
      const failures = unreachable.filter((one) => route.origin.includes(one.origin));
      const isFatal = originsOf(site, route).every((origin) => failures.some((one) => one.origin === origin));
      const lines = failures.map(
        (one) => `the origin ${one.origin} of ${site.id} accepts no connection (${one.reason})`,
      );
      (known && isFatal ? risks : warnings).push(...lines);
    }
    if (shareOf(effect, site.id, 'redirect') >= REDIRECTS_SHARE)
      warnings.push(`most requests to ${site.id} would get a new redirect`);
    for (const key of SETTING_NAMES)
      if (known && !REHEARSED.has(key) && usesOf(known, key) !== usesOf(site, key))
        warnings.push(`\`${key}\` of ${site.id} changes, and no rehearsal tests that key`);
    const earlier = new Set(
      (known ? rulesOf(known) : []).filter(whyUnpredictable).map((rule) => JSON.stringify(rule)),
    );
    for (const rule of rulesOf(site)) {
      const why = whyUnpredictable(rule);
      if (why && !earlier.has(JSON.stringify(rule))) warnings.push(`the rule ${site.id}/${rule.name} ${why}`);
    }
  }
  return { risks: [...new Set(risks)], warnings: [...new Set(warnings)] };
}

/** Returns a text that changes if a site gives `key` another value for any request. */
const usesOf = (site: Site, key: SettingName): string =>
  JSON.stringify(
    rulesOf(site)
      .filter((rule) => key in rule)
      .map((rule) => [rule[key], rule.ignoreCase, ...CONDITIONS.map((condition) => rule[condition])]),
  );

function whyUnpredictable(rule: Rule): string | undefined {
  if (rule.rate) return 'limits a rate, so only the canary shows how many requests get 429';
  if (rule.volume) return 'limits a volume, so only the canary shows how many requests get 429';
  if (rule.concurrency) return 'limits concurrent responses, so only the canary shows how many get 429';
  if (rule.speed) return 'limits a speed, so only the canary shows how long its responses take';
  return testsHiddenValue(rule) ? 'tests values that samples lack, so its effect may differ' : undefined;
}

function risksIn(effect: Effect, site: string, subject: (share: number) => string): string[] {
  const [loops, errors] = [shareOf(effect, site, 'loop'), shareOf(effect, site, 'error')];
  const bypassed = shareOf(effect, site, 'bypass');
  return [
    ...(loops > 0 ? [`${subject(loops)} would be redirected in a loop`] : []),
    ...(errors >= ERRORS_SHARE ? [`${subject(errors)} would get an error`] : []),
    ...(bypassed >= BYPASS_SHARE ? [`${subject(bypassed)} that the cache can serve would bypass it`] : []),
  ];
}

/** Returns a request for a host of `site` that is not removed. */
function anyRequestOf({ hosts }: Site, next: Sites): SampledRequest[] {
  const host = hosts.find((one) => next.ofHost(one))?.replace('*', 'any.host');
  const request = { method: 'GET', target: ANY_PATH, secure: true, address: '', raw: [], status: 0 };
  return host === undefined ? [] : [{ ...request, host, isCacheable: true, weight: 1 }];
}

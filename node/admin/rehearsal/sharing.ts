import type { Play } from '../../../protocol/admin/rehearsal/known-urls.ts';
import type { Harm } from '../../../protocol/admin/rehearsal/report.ts';
import type { Scene, Treatment } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import { ruleOf } from '../../http/cache/stored-response.ts';
import { cacheControlOf } from '../../http/semantics/cache-control.ts';
import { cachePolicyOf } from '../../http/semantics/cache-policy.ts';
import { firstOf } from '../../http/semantics/fields.ts';

/** Whether other clients would get the response that the origin has last sent for a request. `now` is Unix ms. */
export function isShared(
  { method, status, verdict }: Play,
  { site, rules, key, stored }: Treatment,
  now: number,
): boolean {
  if (method !== 'GET' || !verdict || !site || !key || !stored) return false;
  const policy = cachePolicyOf({ status, headers: verdict }, ruleOf(site, rules, key, undefined), now);
  return !policy.refusal && policy.lifetimeMs > 0;
}

/** Finds a response that would be shared against the word of its origin. A missing lifetime is no such word. */
export function harmBySharing({ play, old, isStorable }: Scene, now: number): Harm | undefined {
  if (!isStorable || !play.verdict || isShared(play, old, now)) return undefined;
  const { directives } = cacheControlOf(play.verdict);
  const word =
    ['private', 'no-store', 'no-cache'].find((name) => directives.has(name)) ??
    (firstOf(play.verdict, 'set-cookie') === undefined ? undefined : 'Set-Cookie');
  return word === undefined
    ? undefined
    : {
        before: `its own response, because the origin sends ${word}`,
        after: "another client's from the cache",
      };
}

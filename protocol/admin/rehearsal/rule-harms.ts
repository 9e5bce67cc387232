import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../cluster/charter/charter.ts';
import { CONDITIONS, type Rule, SITE_RULE } from '../../cluster/charter/rule.ts';
import type { ResourceKey } from '../../core/ids.ts';
import type { Action } from '../../sites/actions.ts';
import { isAboutClient, pairOf } from '../../sites/conditions.ts';
import { allowedOrigin } from '../../sites/cors.ts';
import { deciderOf, type EffectiveRules } from '../../sites/effective-rules.ts';
import { covers, listed, patternOf } from '../../sites/patterns.ts';
import type { Play } from './known-urls.ts';
import type { Harm } from './report.ts';
import type { SiteChange } from './site-change.ts';

// The harms that follow from the rules alone, without asking an origin.

/** Headers without which a browser refuses a response, or protects its user less. */
const RELIED_ON =
  /^(?:strict-transport-security|content-security-policy|x-frame-options|x-content-type-options)$/;

/** What the admission of a PoP does with a request under one charter. */
export interface Treatment {
  readonly site: Site | undefined;
  readonly rules: EffectiveRules;
  readonly action?: Action;
  /** Set if the PoP responds itself. */
  readonly status?: number;
  readonly location?: string | undefined;
  /** The rule that responds or bypasses, or else the one that chooses the origin. */
  readonly rule?: string | undefined;
  readonly isBypassed?: boolean;
  /** These two are set if the response comes from the origin. A bypass has the whole query in its key. */
  readonly origins?: readonly string[];
  readonly key?: ResourceKey;
  /** Equal for two charters if they can use the same stored response. */
  readonly stored?: readonly unknown[];
}

/** One request under both versions of its site. */
export interface Scene {
  readonly play: Play;
  readonly change: SiteChange;
  readonly old: Treatment;
  readonly next: Treatment;
  /** Whether `next` would store a response with the play's verdict. */
  readonly isStorable: boolean;
}

const isRefusal = (status = 0): boolean => status >= 400 && status < 500;
const hasCondition = (rule: Rule): boolean => CONDITIONS.some((condition) => condition in rule);
export const isRead = ({ method }: Play): boolean => method === 'GET' || method === 'HEAD';

/** Says what a client gets, as far as the rules decide it. */
export function resultOf({ status, rule }: Treatment, seen = 0): string {
  if (status === undefined) return seen > 0 ? String(seen) : "the origin's response";
  return rule === undefined ? String(status) : `${status} by the rule ${rule}`;
}

/** A redirect that depends on the client, such as one to a sign-in page, is a guard too. A closed site has none. */
function opened({ old, next }: Scene): Harm | undefined {
  if (next.status !== undefined) return undefined;
  if (old.location !== undefined && !old.action)
    return { before: 'a redirect to HTTPS', after: 'the response without TLS' };
  const turnsAway = old.location !== undefined && old.action?.rule.tests.some(isAboutClient);
  if (old.action && hasCondition(old.action.rule.written) && (isRefusal(old.status) || turnsAway))
    return { before: resultOf(old), after: "the origin's response, without that guard" };
  if (old.rules.settings.authorize && !next.rules.settings.authorize && !next.site?.private)
    return { before: 'a response only if the origin allows it', after: 'one without `authorize`' };
  return undefined;
}

/** An origin that admits its own network may admit the PoP. A refused request is never repeated, so nothing shows that. */
function unaddressed({ play, old, next }: Scene): Harm | undefined {
  const [was, is] = [old, next].map(({ rules }) => (rules.settings.clientAddress ?? true) === true);
  return play.status === 403 && (old.status ?? next.status) === undefined && was && !is
    ? { before: "403 for the client's address", after: 'the response for the address of the PoP' }
    : undefined;
}

function blocked({ play, change, old, next }: Scene): Harm | undefined {
  const hasWorked = (old.status ?? play.status) < 400;
  if (!hasWorked || (next.status ?? 0) < 400 || change.states(next.rule ?? '')) return undefined;
  return { before: resultOf(old, play.status), after: resultOf(next) };
}

/** Signed-in users would get the public page, or a page that must not be stored would be. */
function unbypassed({ play, change, old, next, isStorable }: Scene): Harm | undefined {
  if (old.action?.kind !== 'bypass' || old.action.isForCredentials || !next.stored || !isRead(play))
    return undefined;
  const { name, written, tests } = old.action.rule;
  const isExempted =
    !change.removed.some((rule) => rule.name === name) &&
    change.added.some((rule) => rule.bypass === false && change.states(rule.name));
  if (isExempted || !hasCondition(written)) return undefined;
  return tests.length > 0 || next.rules.overruledBy || isStorable
    ? { before: `its own response, by the rule ${name}`, after: "another client's from the cache" }
    : undefined;
}

/** The values are not kept, so the old rule's word must do. */
function unkeyed({ play: { raw, isCacheable }, old, next }: Scene): Harm | undefined {
  if (!old.stored || !next.stored || !isCacheable) return undefined;
  const keyedBy = ({ rules }: Treatment): string[] => {
    const { cookies = [], headers = [] } = rules.settings.key ?? {};
    return raw.flatMap((name, at) => {
      if (at % 2 === 1) return [];
      if (name !== 'cookie') return headers.includes(name) ? [`header ${name}`] : [];
      const names = (raw[at + 1] ?? '').split(';').map((pair) => pairOf(pair)[0]);
      return names
        .filter((one) =>
          covers(
            listed(
              cookies.filter((entry) => !/^[!*]/.test(entry)),
              patternOf,
            ),
            one,
          ),
        )
        .map((one) => `cookie ${one}`);
    });
  };
  const lost = keyedBy(old).find((one) => !keyedBy(next).includes(one));
  return lost === undefined
    ? undefined
    : { before: `the response for its ${lost}`, after: 'one that may be for another value' };
}

function unprotected({ play, old, next }: Scene): Harm | undefined {
  if (next.status !== undefined) return undefined;
  const [was, is] = [old, next].map(({ rules: { settings } }) =>
    settings.cors
      ? allowedOrigin(settings.cors, play)
      : settings.responseHeaders?.['access-control-allow-origin'],
  );
  const origin = play.raw.find((_, at) => at % 2 === 1 && play.raw[at - 1] === 'origin');
  if (origin && (was === '*' || was === origin) && is !== '*' && is !== origin)
    return { before: `a response that ${origin} may read`, after: 'one that CORS forbids' };
  const lost = Object.entries(old.rules.settings.responseHeaders ?? {}).find(
    ([name, value]) =>
      value && RELIED_ON.test(name) && next.rules.settings.responseHeaders?.[name] === undefined,
  );
  return lost && { before: `the header ${lost[0]}`, after: 'a response without it' };
}

/** A shareable request is fetched instead. */
function unrouted({ play, old, next }: Scene): Harm | undefined {
  if (play.isCacheable || play.status === 0 || play.status >= 400 || !old.origins || !next.origins)
    return undefined;
  if (isDeepStrictEqual([old.origins, old.rules.rewritten], [next.origins, next.rules.rewritten]))
    return undefined;
  for (const setting of ['origin', 'rewrite'] as const) {
    const [was = SITE_RULE, is = SITE_RULE] = [old, next].map(({ rules }) => deciderOf(rules, setting)?.name);
    if (was !== SITE_RULE && is === SITE_RULE)
      return {
        before: `${play.status} with \`${setting}\` of the rule ${was}`,
        after: 'the response without that rule',
      };
  }
  // The same server has something else at another path.
  return old.origins[0] === next.origins[0] && old.rules.rewritten !== next.rules.rewritten
    ? { before: String(play.status), after: 'the response for another path, by `rewrite`' }
    : undefined;
}

/** The first key signs, so its URLs and tokens are in use. */
function unsigned({ old, next }: Scene): Harm | undefined {
  const [key] = old.site?.accessKeys ?? [];
  if (!key || !next.site?.private || next.site.accessKeys?.some((one) => isDeepStrictEqual(one, key)))
    return undefined;
  return { before: `access with the key ${key.id}`, after: '403' };
}

export const harmByRules = (scene: Scene): Harm | undefined =>
  opened(scene) ??
  unaddressed(scene) ??
  blocked(scene) ??
  unsigned(scene) ??
  unbypassed(scene) ??
  unkeyed(scene) ??
  unrouted(scene) ??
  unprotected(scene);

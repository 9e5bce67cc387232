import * as v from 'valibot';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { LIMIT_NAMES, type LimitName, type Scoped } from '../../../../protocol/cluster/charter/limits.ts';
import { printDuration } from '../../../../protocol/core/durations.ts';
import { addressBytes } from '../../../../protocol/core/networks.ts';
import {
  type Action,
  actionOf,
  type Limiters,
  limitersOf,
  locationOf,
  queryOf,
} from '../../../../protocol/sites/actions.ts';
import { type RuledRequest, reasonOf } from '../../../../protocol/sites/conditions.ts';
import {
  type CompiledRule,
  type EffectiveRules,
  effectiveRulesOf,
  originTargetOf,
  type SettingSource,
  withoutQuery,
} from '../../../../protocol/sites/effective-rules.ts';
import { hostedFileAt } from '../../../../protocol/sites/file-hosts.ts';
import { canonicalTarget } from '../../../../protocol/sites/key.ts';
import { keyingOf } from '../../../../protocol/sites/keying.ts';
import { inlineToml } from '../../../cluster/toml-issues.ts';
import { systemClock } from '../../../platform/clock.ts';
import { clientCountries } from '../../../platform/geoip.ts';
import { bytes } from '../../../platform/terminal.ts';
import { text } from './fields.ts';

/** Parameters that describe a request for a URL. */
export const REQUEST_PARAMS = {
  method: v.optional(
    v.pipe(
      v.string(),
      v.regex(/^[A-Za-z-]{1,32}$/, 'expected a method such as POST'),
      v.description('Method of the request [GET]'),
    ),
  ),
  headers: v.optional(
    v.pipe(
      v.array(v.pipe(text('Header'), v.regex(/^[^\s:]+:/, 'expected "Name: value"'))),
      v.maxLength(128),
      v.description('Headers of the request, each as "Name: value"'),
    ),
  ),
  from: v.optional(
    v.pipe(
      text('Address'),
      v.check((address) => addressBytes(address).length > 0, 'expected an IP address'),
      v.description('Address of the client'),
    ),
  ),
};

export const REQUEST_OPTIONS = {
  method: '--method <METHOD>',
  headers: '--header <HEADER>',
  from: '--from <ADDRESS>',
} as const;

export type DescribedRequest = v.InferOutput<v.ObjectSchema<typeof REQUEST_PARAMS, undefined>>;

/** What the rules of a site do with a request. */
export interface RulesFinding {
  readonly verdict: string;
  /** Undefined if the cache handles the request. */
  readonly action: Action | undefined;
  /** Each setting that applies, as `value (rule)`. */
  readonly facts: Record<string, string>;
}

/** Applies the rules of a site as the edge does. Throws `HTTP_MALFORMED` for a target that the edge refuses. */
export function explainRules(
  site: Site,
  host: string,
  target: string,
  described: DescribedRequest,
  countryOf = clientCountries(undefined, systemClock),
): RulesFinding {
  const { path, verbatim, signed } = canonicalTarget(host, target, keyingOf(site));
  const effectiveRules = effectiveRulesOf(site, host, path);
  const request: RuledRequest = {
    method: described.method?.toUpperCase() ?? 'GET',
    query: queryOf(verbatim),
    address: described.from ?? '',
    countryOf,
    raw: (described.headers ?? []).flatMap((line) => {
      const colon = line.indexOf(':');
      return [line.slice(0, colon), line.slice(colon + 1).trim()];
    }),
  };
  const action = actionOf(effectiveRules, request);
  const isRead = request.method === 'GET' || request.method === 'HEAD';
  const sources = effectiveRules.sources.filter(({ setting }) => {
    if (action?.kind === 'respond') return ['responseHeaders', 'errorPages', 'cors'].includes(setting);
    return (isRead && !action) || !['lifetime', 'ignore', 'key', 'compress'].includes(setting);
  });
  const limiters = (action?.kind !== 'respond' && limitersOf(effectiveRules, request)) || {};
  const { folder } = effectiveRules.settings;
  const facts: Record<string, string> = {
    ...(folder && { folder: folder.path }),
    ...actionFacts(action, path, request),
    ...limitFacts(limiters, request),
  };
  for (const source of sources) {
    const { type = [], status = [] } = source.rule.written;
    const responses = [...status, ...type].join(', ');
    for (const [key, value] of Object.entries(settingFacts(source)))
      facts[responses ? `${key} for ${responses}` : key] = value;
  }
  const atOrigin = originTargetOf(effectiveRules, path);
  const file = facts.fileHosts === undefined ? undefined : hostedFileAt(effectiveRules.settings, atOrigin);
  if (file) facts['fetched from'] = `${file.server}${file.target}, without credentials`;
  else if (action?.kind !== 'respond' && (folder || effectiveRules.rewritten !== undefined))
    facts['path at the origin'] = withoutQuery(atOrigin);
  const refusing = LIMIT_NAMES.filter((name) => name !== 'speed' && limiters[name]).join(' or ');
  const above =
    (limiters.speed ? '; slowed to its speed' : '') +
    (refusing && `; answered with 429 above its ${refusing}`);
  return { verdict: verdictOf(effectiveRules, action, isRead, signed) + above, action, facts };
}

function verdictOf(
  { overruledBy, settings }: EffectiveRules,
  action: Action | undefined,
  isRead: boolean,
  isSigned: boolean,
): string {
  if (action?.kind === 'respond') return `answered with ${action.status}, without the origin`;
  if (action || !isRead) return 'passed to the origin';
  if (!overruledBy) return "cached as the origin's headers allow";
  if (isSigned) return "cached as the origin's headers allow, because the URL has a token or signature";
  const cookies =
    settings.key?.cookies || settings.stripCookies
      ? ''
      : '; the response to a request with cookies is not shared';
  return `cached as the rules and the origin's headers allow${cookies}`;
}

function actionFacts(
  action: Action | undefined,
  path: string,
  request: RuledRequest,
): Record<string, string> {
  if (!action) return {};
  const { rule } = action;
  const by =
    action.kind === 'bypass' && action.isForCredentials
      ? `(${rule.name}: overrules the origin, and the request has Authorization)`
      : whyApplied(rule, request);
  if (action.kind === 'bypass') return { bypass: `true ${by}` };
  const location = locationOf(rule, path, request.query);
  return { respond: `${action.status} ${by}`, ...(location && { location: `${location} (${rule.name})` }) };
}

const COUNTED = {
  client: 'of each client',
  network: 'of each client network',
  rule: 'of all clients together',
} as const;

function limitFacts(limiters: Limiters, request: RuledRequest): Record<string, string> {
  const [rate, speed] = [limiters.rate?.limit, limiters.speed?.limit];
  const [volume, concurrency] = [limiters.volume?.limit, limiters.concurrency?.limit];
  const whose = ({ by }: Scoped) => `${COUNTED[by]} at each PoP`;
  const texts: Record<LimitName, string | undefined> = {
    rate:
      rate &&
      `${rate.requests} in ${printDuration(rate.periodMs)} ${whose(rate)}, up to ${rate.burst} at once`,
    speed:
      speed &&
      `${bytes(speed.bytesPerSecond)}/s for the responses ${whose(speed)}${speed.after ? `, after the first ${bytes(speed.after)}` : ''}`,
    volume:
      volume &&
      `${bytes(volume.bytes)} in ${printDuration(volume.periodMs)} for the responses ${whose(volume)}`,
    concurrency: concurrency && `${concurrency.responses} at once for the responses ${whose(concurrency)}`,
  };
  return Object.fromEntries(
    LIMIT_NAMES.flatMap((name) => {
      const rule = limiters[name]?.rule;
      return rule ? [[name, `${texts[name]} ${whyApplied(rule, request)}`]] : [];
    }),
  );
}

function whyApplied({ name, tests }: CompiledRule, request: RuledRequest): string {
  const reasons = tests.map((test) => reasonOf(test, request));
  return `(${name}${reasons.length > 0 ? `: ${reasons.join(', ')}` : ''})`;
}

function settingFacts({ setting, entries, rule }: SettingSource): Record<string, string> {
  const written = rule.written[setting];
  const brief = (value: string) =>
    setting === 'errorPages' ? `a page of ${value.length} characters` : value;
  const shown = (value: unknown) =>
    `${typeof value === 'string' ? brief(value) : inlineToml(value)} (${rule.name})`;
  if (!entries) return { [setting]: shown(written) };
  if (typeof written !== 'object') {
    const isWhole = entries.length === Object.keys(rule.settings[setting] ?? {}).length;
    return Object.fromEntries(
      (isWhole ? [setting] : entries.map((entry) => `${setting}.${entry}`)).map((key) => [
        key,
        shown(written),
      ]),
    );
  }
  // The names of headers are converted to lower case.
  const decided = Object.entries(written ?? {}).filter(
    ([entry]) => entries.includes(entry) || entries.includes(entry.toLowerCase()),
  );
  return Object.fromEntries(decided.map(([entry, value]) => [`${setting}.${entry}`, shown(value)]));
}

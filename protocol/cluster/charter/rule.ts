import * as v from 'valibot';
import { parseNetwork } from '../../core/networks.ts';
import {
  listOf,
  REDIRECTS,
  readBy,
  SETTING_ENTRIES,
  SETTING_NAMES,
  SETTINGS,
  type SettingName,
  type Settings,
  textLike,
} from './rule-settings.ts';

/** Conditions that follow from the URL. */
export const URL_CONDITIONS = ['host', 'path'] as const;
/**
 * Conditions that need a client's request. Replication and purges have none, so these cannot shape a stored response.
 */
export const REQUEST_CONDITIONS = ['method', 'query', 'cookie', 'header', 'from', 'country'] as const;
/** Conditions that need the response. They cannot shape its request. */
export const RESPONSE_CONDITIONS = ['type', 'status'] as const;
/** The country of an address that no database has. */
export const NO_COUNTRY = 'XX';

export const CONDITIONS = [...URL_CONDITIONS, ...REQUEST_CONDITIONS, ...RESPONSE_CONDITIONS];

export type RequestCondition = (typeof REQUEST_CONDITIONS)[number];

/** Lists of patterns. A leading `!` makes an exception. */
export type RuleConditions = {
  readonly [K in (typeof CONDITIONS)[number]]?: readonly string[];
} & {
  /** Whether `path` matches the letters A to Z in either case. */
  readonly ignoreCase?: boolean;
};

/** A rule as the operator wrote it. Its name is `rule-3` if it had none, and `wordpress/admin` in a preset. */
export type Rule = {
  readonly name: string;
  /** The path of the folder that has been expanded into this rule. No charter has such a rule. */
  readonly folder?: string;
} & RuleConditions & { readonly [K in SettingName]?: unknown };

/** A preset as it was at signing. The settings outside its rules form the last rule, which has the preset's name. */
export interface Preset {
  readonly name: string;
  readonly rules: readonly Rule[];
}

/** Name of the rule that consists of the settings that are written on a site itself. */
export const SITE_RULE = 'site';
/** Maximum number of rules that a site or a preset lists. */
export const RULES_MAX = 20_000;
/** Maximum length of the rules of a site or preset in JSON, characters. */
export const RULES_LENGTH_MAX = 4 << 20;
/** Maximum number of entries in a condition. */
export const CONDITION_ENTRIES_MAX = 50_000;

const patterns = <S extends v.GenericSchema<unknown, string>>(pattern: S) =>
  v.exactOptional(
    v.pipe(listOf(pattern, CONDITION_ENTRIES_MAX), v.minLength(1, 'expected at least one entry')),
  );

const pair = textLike(/^!?[^\s!=][^\s=]*(?:=.*)?$/, '"name" or "name=value"');

const network = readBy((raw) => {
  try {
    parseNetwork((raw as string).replace(/^!/, ''));
    return raw as string;
  } catch {
    throw new Error('expected an address or a network, such as "10.0.0.0/8"');
  }
});

const CONDITION_ENTRIES = {
  host: patterns(
    textLike(/^!?[a-z0-9._*-]+$/, 'a host name in lower case without a port, such as "*.example.net"'),
  ),
  path: patterns(textLike(/^!?[/*][^?#]*$/, 'a path that starts with / or *, without a query')),
  method: patterns(textLike(/^!?[A-Z*-]+$/, 'a method in capitals, such as "POST"')),
  query: patterns(pair),
  cookie: patterns(pair),
  header: patterns(pair),
  from: patterns(network),
  country: patterns(textLike(/^!?[A-Z]{2}$/, 'a code of ISO 3166 in capitals, such as "GB"')),
  type: patterns(textLike(/^!?[a-z*-]+\/[a-z\d.+*_-]+$/, 'a media type in lower case, such as "image/*"')),
  status: patterns(
    textLike(
      /^!?(?!206|304)[2-5](?:\d\d|xx)$/,
      'a status such as "404" or "2xx"; "200" includes 206 and 304',
    ),
  ),
  ignoreCase: v.exactOptional(v.boolean()),
};

/** Returns the highest `$1` to `$9` in a text, or 0. */
const lastCapture = (text = ''): number =>
  Math.max(0, ...[...text.matchAll(/\$([1-9])/g)].map(([, digit]) => Number(digit)));

/** Returns the key and the reason if the parts of a rule do not fit together. */
export function conflictOf(
  rule: RuleConditions & Settings,
): [key: SettingName | undefined, why: string] | undefined {
  const used = SETTING_NAMES.filter((name) => name in rule);
  if (used.length === 0) return [undefined, 'the rule has no setting, such as `lifetime` or `bypass`'];
  const condition = REQUEST_CONDITIONS.find((name) => name in rule);
  const shaping = used.find((name) => !SETTINGS[name].isPerRequest);
  if (condition && shaping) {
    return [
      shaping,
      `a rule with the condition \`${condition}\` may set only \`bypass\`, \`respond\` and limits such as \`rate\` or \`speed\`, because a stored response must follow from host and path; move the setting to a rule of its own`,
    ];
  }
  const late = RESPONSE_CONDITIONS.find((name) => name in rule);
  const early = used.find((name) => !SETTINGS[name].isPerResponse);
  if (late && early) {
    const allowed = SETTING_NAMES.filter((name) => SETTINGS[name].isPerResponse).join(', ');
    return [
      early,
      `a rule with the condition \`${late}\` may set only ${allowed}; move the setting to a rule of its own`,
    ];
  }
  if (rule.fileHosts && rule.path)
    return [
      'fileHosts',
      'it must hold for an index and for its files, so write it on the site or on a folder, or in a rule without `path`',
    ];
  if (rule.ignoreCase && !rule.path)
    return [undefined, '`ignoreCase` applies only to `path`, which the rule lacks'];
  if (rule.body !== undefined && (!rule.respond || rule.respond === 204 || rule.respond === 205))
    return ['body', 'expected `respond` in the same rule, with a status that has a body'];
  const redirects = REDIRECTS.includes(rule.respond || 0);
  if (redirects && rule.location === undefined) return ['respond', 'a redirect needs a `location`'];
  if (!redirects && rule.location !== undefined)
    return ['location', `expected \`respond\` in the same rule, with one of ${REDIRECTS.join(', ')}`];
  const stars = (rule.path ?? []).filter((path) => path[0] !== '!').map((path) => path.split('*').length - 1);
  for (const name of ['location', 'rewrite'] as const) {
    const last = lastCapture(rule[name]);
    if (last > (stars.length > 0 ? Math.min(...stars) : 0))
      return [name, `$${last} needs a \`path\` with ${last} or more stars in each pattern`];
  }
  return undefined;
}

/** Returns the schema of a rule with this schema for its name, and with `further` keys. */
export const ruleNamed = <S extends v.GenericSchema<unknown, string | undefined>>(
  name: S,
  further: object = {},
) =>
  v.pipe(
    v.strictObject({ name, ...CONDITION_ENTRIES, ...SETTING_ENTRIES, ...further }),
    v.rawCheck(({ dataset, addIssue }) => {
      const conflict = !dataset.issues && conflictOf(dataset.value as RuleConditions & Settings);
      if (!conflict) return;
      const [key, message] = conflict;
      const input = dataset.value as Record<string, unknown>;
      if (key === undefined) addIssue({ message });
      else addIssue({ message, path: [{ type: 'object', origin: 'value', input, key, value: input[key] }] });
    }),
  );

/** A name is a token of HTTP, because Cache-Status shows it. */
const fullName = textLike(/^[a-z][\w./-]{0,127}$/i, 'the name of a rule');
const rule = ruleNamed(fullName);

/** Schemas of `Site.rules` and `Site.preset`. One more rule than listed holds the other settings. */
export const rulesSchema = listOf(rule, RULES_MAX + 1);
export const presetSchema = v.strictObject({ name: fullName, rules: rulesSchema });

/** Schema of `Site.trial`. */
export const shadowRulesSchema = v.pipe(
  v.strictObject({
    rules: rulesSchema,
    positions: listOf(v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(RULES_MAX)), RULES_MAX),
    preset: v.exactOptional(presetSchema),
    normalise: v.exactOptional(
      v.strictObject({
        dropParameters: listOf(textLike(/^.{1,128}$/s, 'a name')),
        sortParameters: v.boolean(),
        ignoreQuery: v.boolean(),
      }),
    ),
  }),
  v.check(({ rules, positions }) => rules.length === positions.length),
);

/** Converts the written settings of a valid rule to those that the edge reads. */
export const settingsOf = (written: Rule): Settings =>
  Object.fromEntries(
    SETTING_NAMES.filter((name) => name in written).map((name) => [
      name,
      v.parse(SETTINGS[name].schema as v.GenericSchema, written[name]),
    ]),
  );

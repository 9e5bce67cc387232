import type { Site } from '../cluster/charter/charter.ts';
import { NO_ORIGIN } from '../cluster/charter/folder.ts';
import { LIMIT_NAMES, type LimitName } from '../cluster/charter/limits.ts';
import { type Rule, SITE_RULE, settingsOf } from '../cluster/charter/rule.ts';
import {
  SETTING_NAMES,
  SETTINGS,
  type SettingName,
  type Settings,
} from '../cluster/charter/rule-settings.ts';
import { hasAddress } from '../cluster/charter/variables.ts';
import { BoundedMap } from '../core/bounded-map.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import { holdsForResponse, type Test, testsOf } from './conditions.ts';
import { configHashOf, rewrittenHashes, withOwnHash } from './config-hash.ts';
import { hostedFileAt } from './file-hosts.ts';
import { expansionOf, isFolderRedirect, namesFolder, withoutFolder } from './folders.ts';
import {
  capturesOf,
  comparablePath,
  coverageOf,
  covers,
  folded,
  listed,
  patternOf,
  urlPatternOf,
  withCaptures,
} from './patterns.ts';
import { hasDotSegment, hasOneReading, readingsOf, withoutLastParameters } from './readings.ts';
import { RuleIndex, type UrlConditions } from './rule-index.ts';
import { candidateOf, isShadowKey } from './shadow-rules.ts';

// How the rules of a site combine for one URL. Unlike with an nginx `location`, every matching rule contributes. For
// each setting, the first rule that has it wins: the site's rules, then the site's own settings, then its preset.
// Folders are rules too (`folders.ts`). Tables, such as `responseHeaders`, are merged entry by entry in the same order.
//
// One rule sets `lifetime` for /img/*, and a later one sets `lifetime` and `requestHeaders` for /*. Then /img/a.png
// gets the lifetime of the first and the headers of the second. The headers shape the origin's response, so they enter
// the config hash that is stored with it. If the operator changes them, the hash no longer matches, and the stored
// response is not served again. No purge is needed.
//
// - The result depends only on site, host and path, so it is the same for clients, peers and background requests.
// - `respond`, `bypass` and the limits may depend on the request. For these, the result lists only the candidate rules.
// - Rules with a condition on the response apply later, through `forResponse`.
// - Origins may read a path as one with other rules (`readings.ts`). These *rivals* can block and limit a request too. It
//   then bypasses the cache, and is refused if the readings lead to different places (`ambiguous-paths.ts`).
// - Moving a whole site to another origin keeps its config hashes; `periods.ts` deals with that.

/** Number of combinations of rules for which a site remembers the result, besides one for each group. */
const COMBINATIONS_MAX = 256;
/** Number of pairs of status and type for which a combination remembers the result. */
const RESPONSES_MAX = 32;

/** The parts of a site that decide its rules. Results are memoized for the object, so it must not change. */
export type RuledSite = Pick<Site, 'rules' | 'preset' | 'clientAddress' | 'trial' | 'folders'> &
  Partial<Pick<Site, 'origin'>>;

export interface CompiledRule extends UrlConditions {
  readonly name: string;
  readonly written: Rule;
  readonly settings: Settings;
  /** The request conditions. */
  readonly tests: readonly Test[];
}

/** Where a setting, or some entries of a table, come from. */
export interface SettingSource {
  readonly setting: SettingName;
  /** The entries of a table that this rule decides. */
  readonly entries?: readonly string[];
  readonly rule: CompiledRule;
}

/** What the rules of a site decide for a host and path. */
export interface EffectiveRules {
  /** The settings that do not depend on the request. `actionOf` decides `bypass` and `respond`, and `limitersOf` the limits. */
  readonly settings: Settings;
  readonly sources: readonly SettingSource[];
  /** All rules whose conditions on the URL hold. */
  readonly matching: readonly CompiledRule[];
  /** The rules of the other readings of the path, where they differ. Mostly empty. */
  readonly rivals: readonly EffectiveRules[];
  /** Whether it is open which of these rules are meant, so that the response must not be stored. */
  readonly isContested: boolean;
  /** Names of the rules that decide something for every request. */
  readonly names: readonly string[];
  /** The rules that may decide `respond`, `bypass` and the limits for a request, in order. Mostly empty. */
  readonly responders: readonly CompiledRule[];
  readonly bypassers: readonly CompiledRule[];
  readonly limiters: readonly CompiledRule[];
  /**
   * The rule that makes responses reusable against the origin's headers. The origin has then not promised that a
   * response is the same for all, so credentials must not shape a shared one.
   */
  readonly overruledBy: CompiledRule | undefined;
  /** The path for the origin, without a query, if `rewrite` applies. */
  readonly rewritten: string | undefined;
  /** Hash of the settings that shape the origin's response; empty if there are none. */
  readonly configHash: string;
  /** The hashes that releases up to 0.7.0 have given the same response. The first is for these very settings. */
  readonly formerHashes: readonly string[];
  /** Whether a header of the response may have the client's address. */
  readonly showsAddress: boolean;
  /** Set if a rule has a response condition. `settings` lacks such rules, and `sources` has them last. */
  readonly forResponse: ((status: number, contentType?: string) => Decided) | undefined;
}

export type Decided = Pick<EffectiveRules, 'settings' | 'sources'>;

/** The effective rules of a URL that no rule matches. */
export const NO_RULES: EffectiveRules = {
  settings: {},
  sources: [],
  matching: [],
  rivals: [],
  isContested: false,
  names: [],
  responders: [],
  bypassers: [],
  limiters: [],
  overruledBy: undefined,
  rewritten: undefined,
  configHash: '',
  formerHashes: [],
  showsAddress: false,
  forResponse: undefined,
};

/** Responds where a site has no origin. */
const NOT_FOUND: CompiledRule = {
  name: 'no-folder',
  written: { name: 'no-folder', respond: 404 },
  settings: { respond: 404 },
  host: undefined,
  path: undefined,
  tests: [],
};

/** Whether a response that was fetched under `configHash` is the one that these rules would fetch. */
export const fitsConfig = (rules: EffectiveRules, configHash = ''): boolean =>
  rules.configHash === configHash || rules.formerHashes.includes(configHash);

/** The rules that have the same conditions on the URL, each with its position. */
interface Group extends UrlConditions {
  readonly ignoresCase: boolean;
  readonly coversPath: ((path: string) => boolean) | undefined;
  readonly members: (readonly [position: number, rule: CompiledRule])[];
}

interface Compiled {
  readonly groups: readonly Group[];
  readonly index: RuleIndex;
  /** Whether a group ignores case. The index then does so for all. */
  readonly isFolded: boolean;
  /** Effective rules by the positions of the matching groups. */
  readonly combinations: BoundedMap<string, EffectiveRules>;
}

const compiledSites = new WeakMap<RuledSite, Compiled>();
interface Applied {
  readonly site: RuledSite;
  readonly host: string;
  readonly path: string;
  readonly rules: EffectiveRules;
}
/** Recent results, by a hash of the path. A miss asks for its own several times, and a preset has hundreds of patterns. */
const recent = new Array<Applied | undefined>(256).fill(undefined);

/** Returns the rules of a site in the order in which they apply: its own, those of its folders, its settings, and the presets. */
export function rulesOf({ rules = [], preset, clientAddress, folders = [] }: RuledSite): Rule[] {
  // These settings are older than rules, and have their own place in the charter.
  const older = clientAddress === undefined ? {} : { clientAddress };
  const onSite = { name: SITE_RULE, ...older, ...rules.find(({ name }) => name === SITE_RULE) };
  return [
    ...rules.filter(({ name }) => name !== SITE_RULE),
    ...folders.flatMap((folder) => expansionOf(folder).own),
    ...(Object.keys(onSite).length > 1 ? [onSite] : []),
    ...folders.flatMap((folder) => expansionOf(folder).ofPreset),
    ...(preset?.rules ?? []),
  ];
}

function compiled(site: RuledSite): Compiled {
  let known = compiledSites.get(site);
  if (!known) {
    const byUrl = Map.groupBy(rulesOf(site).entries(), ([, { host, path, ignoreCase }]) =>
      JSON.stringify([host, path, ignoreCase]),
    );
    const groups = [...byUrl.values()].map(groupOf);
    const isFolded = groups.some(({ ignoresCase }) => ignoresCase);
    known = {
      groups,
      isFolded,
      index: new RuleIndex(
        isFolded ? groups.map(({ host, path }) => ({ host, path: foldedList(path) })) : groups,
      ),
      combinations: new BoundedMap(COMBINATIONS_MAX + groups.length),
    };
    compiledSites.set(site, known);
  }
  return known;
}

const foldedList = (list: Group['path']): Group['path'] =>
  list && {
    wanted: list.wanted.map((one) => one.map(folded)),
    excepted: list.excepted.map((one) => one.map(folded)),
  };

function groupOf(rules: readonly (readonly [number, Rule])[]): Group {
  const first = rules[0]?.[1];
  const host = first?.host && listed(first.host, patternOf);
  const ignoresCase = first?.ignoreCase === true;
  const exact = first?.path && listed(first.path, (text) => urlPatternOf(text.replace(/\/{2,}/g, '/')));
  const path = ignoresCase ? foldedList(exact) : exact;
  const members = rules.map(([position, written]) => {
    const rule = {
      name: written.name,
      written,
      settings: settingsOf(written),
      host,
      path,
      tests: testsOf(written),
    };
    return [position, rule] as const;
  });
  return { host, path, ignoresCase, coversPath: path && coverageOf(path), members };
}

/**
 * Applies the rules of a site to a URL. URLs that match the same rules share one result, unless they are rewritten.
 *
 * @param host canonical; the port does not count
 * @param target canonical; the query does not count
 */
export function effectiveRulesOf(site: RuledSite, host: string, target: string): EffectiveRules {
  if (!site.rules && !site.preset && !site.folders && site.clientAddress === undefined) return NO_RULES;
  const path = withoutQuery(target);
  const slot = hash32(path) % recent.length;
  const known = recent[slot];
  if (known?.site === site && known.path === path && known.host === host) return known.rules;
  const rules = hasOneReading(path) ? apply(site, host, path) : applyToReadings(site, host, path);
  recent[slot] = { site, host, path, rules };
  return rules;
}

const includes = (rules: EffectiveRules, others: EffectiveRules): boolean =>
  others.matching.every((rule) => rules.matching.includes(rule));
const isAlike = (a: EffectiveRules, b: EffectiveRules): boolean => includes(a, b) && includes(b, a);

function applyToReadings(site: RuledSite, host: string, path: string): EffectiveRules {
  const literal = apply(site, host, path);
  const rivals = readingsOf(path)
    .map((reading) => apply(site, host, reading))
    .filter((rules) => !isAlike(rules, literal));
  if (rivals.length === 0) return literal;
  // In /login.do;jsessionid=1, the parameter only hides the rules for *.do. The application needs them, so they apply.
  const name = withoutLastParameters(path);
  const named = apply(site, host, name);
  const isHiding =
    includes(named, literal) &&
    rivals.every((rules) => isAlike(rules, named)) &&
    (named.settings.authorize || !literal.settings.authorize);
  if (!isHiding) return { ...literal, rivals, isContested: true };
  const rewritten =
    named.settings.rewrite === literal.settings.rewrite
      ? literal.rewritten
      : named.rewritten && named.rewritten + path.slice(name.length);
  return { ...named, rewritten, rivals: [literal] };
}

function apply(site: RuledSite, host: string, path: string): EffectiveRules {
  const { groups, index, isFolded, combinations } = compiled(site);
  const comparable = comparablePath(path);
  const lower = isFolded ? folded(comparable) : comparable;
  const name = host.includes(':') ? host.replace(/:\d+$/, '') : host;
  const matching: Group[] = [];
  let positions = '';
  for (const position of index.candidates(name, lower)) {
    const group = groups[position];
    if (
      !group ||
      (group.host && !covers(group.host, name)) ||
      group.coversPath?.(group.ignoresCase ? lower : comparable) === false
    )
      continue;
    positions += String.fromCharCode(position);
    matching.push(group);
  }
  let effectiveRules = combinations.get(positions);
  if (!effectiveRules) {
    const members = matching.flatMap((group) => group.members).sort(([a], [b]) => a - b);
    effectiveRules = combine(
      site,
      members.map(([, rule]) => rule),
    );
    combinations.set(positions, effectiveRules);
  }
  const redirect = site.folders && effectiveRules.matching.find(({ written }) => isFolderRedirect(written));
  if (redirect) return withRedirect(effectiveRules, redirect, apply(site, host, `${path}/`));
  const { settings } = effectiveRules;
  if (settings.rewrite === undefined && !settings.fileHosts && !settings.publicUrl) return effectiveRules;
  const inner = withoutFolder(settings.folder, path);
  return settings.rewrite === undefined || hostedFileAt(settings, inner)
    ? withOwnHash(effectiveRules, inner)
    : withRewrite(effectiveRules, path);
}

/**
 * Redirects the name of a folder, such as /a, for all clients that the rules admit to the folder. An allow list names only
 * /a/*, and its `respond = false` must not cancel the redirect.
 */
function withRedirect(own: EffectiveRules, redirect: CompiledRule, ofFolder: EffectiveRules): EffectiveRules {
  const [name = ''] = redirect.written.path ?? [];
  const named = own.matching.filter(({ written }) => 'respond' in written && written.path?.includes(name));
  const responders = [...named.filter((rule) => rule !== redirect), ...ofFolder.responders].map((rule) =>
    rule.settings.respond && own.matching.includes(rule) ? rule : { ...redirect, tests: rule.tests },
  );
  return { ...own, responders: [...responders, redirect] };
}

/**
 * Like `effectiveRulesOf`, for the key of a resource or of one of its slices. Rules in shadow mode apply only to a
 * `shadowKey`.
 */
export function effectiveRulesOfKey(site: RuledSite, key: string): EffectiveRules {
  const slash = key.indexOf('/');
  return effectiveRulesOf(isShadowKey(key) ? candidateOf(site) : site, key.slice(0, slash), key.slice(slash));
}

/** Returns the path and query that the origin gets for a target, without the origin's base path. */
export const originTargetOf = ({ settings, rewritten }: EffectiveRules, target: string): string =>
  rewritten === undefined ? withoutFolder(settings.folder, target) : rewritten + target.replace(/^[^?]*/, '');

/** Removes the query, and the number of a slice. */
export function withoutQuery(target: string): string {
  const end = target.search(/[?#]/);
  return end < 0 ? target : target.slice(0, end);
}

/** Returns the rule that decides a setting or its `entry`, or else the first one that contributes to its table. */
export const deciderOf = (
  { sources }: Pick<EffectiveRules, 'sources'>,
  name: SettingName,
  entry?: string,
): CompiledRule | undefined =>
  sources.find(
    ({ setting, entries }) => setting === name && (entry === undefined || entries?.includes(entry)),
  )?.rule;

function decide(matching: readonly CompiledRule[], folder?: Settings['folder']): Decided {
  const values: Record<string, unknown> = { ...(folder && { folder }) };
  const ofOrigin = folder ? matching.filter(({ written }) => namesFolder(written, folder.path)) : matching;
  const sources: SettingSource[] = [];
  for (const setting of SETTING_NAMES) {
    const { isTable, isPerRequest, isForOneOrigin, belongsTo } = SETTINGS[setting];
    if (isPerRequest) continue;
    const owner = belongsTo === undefined ? undefined : ofOrigin.find((rule) => belongsTo in rule.settings);
    const rules = isForOneOrigin ? ofOrigin : matching;
    for (const rule of owner && owner.name !== SITE_RULE ? [owner] : rules) {
      const value = rule.settings[setting];
      if (value === undefined) continue;
      if (!isTable) {
        values[setting] = value;
        sources.push({ setting, rule });
        break;
      }
      const table = (values[setting] ?? {}) as object;
      const entries = Object.keys(value).filter((entry) => !Object.hasOwn(table, entry));
      if (entries.length === 0) continue;
      values[setting] = { ...(value as object), ...table };
      sources.push({ setting, entries, rule });
    }
  }
  return { settings: values, sources };
}

export const needsResponse = ({ written }: CompiledRule): boolean => Boolean(written.type ?? written.status);

function byResponse(
  matching: readonly CompiledRule[],
  folder: Settings['folder'],
): EffectiveRules['forResponse'] {
  const known = new BoundedMap<string, Decided>(RESPONSES_MAX);
  return (sent, contentType = '') => {
    const status = sent === 206 || sent === 304 ? 200 : sent;
    const type = contentType.replace(/;.*/s, '').trim().toLowerCase();
    const name = `${status} ${type}`;
    const decided =
      known.get(name) ??
      decide(
        matching.filter(({ written }) => holdsForResponse(written, status, type)),
        folder,
      );
    known.set(name, decided);
    return decided;
  };
}

function folderAmong({ folders }: RuledSite, rules: readonly CompiledRule[]): Settings['folder'] {
  const found = folders?.find(({ path }) => rules.some(({ written }) => written.folder === path));
  return found && { path: found.path, ...(found.preset && { preset: found.preset.name }) };
}

function combine(site: RuledSite, all: readonly CompiledRule[]): EffectiveRules {
  if (all.length === 0 && site.origin !== NO_ORIGIN) return NO_RULES;
  const folder = folderAmong(site, all);
  const matching = folder ? all.filter(({ written }) => !site.preset?.rules.includes(written)) : all;
  const { settings, sources: certain } = decide(
    matching.filter((rule) => !needsResponse(rule)),
    folder,
  );
  const sources = [...certain, ...matching.filter(needsResponse).flatMap((rule) => decide([rule]).sources)];
  const ignoresOrigin = settings.ignore?.some((what) => what !== 'reload');
  const overruledBy =
    deciderOf({ sources }, 'lifetime') ?? (ignoresOrigin ? deciderOf({ sources }, 'ignore') : undefined);
  const responders = candidates(
    site.origin === NO_ORIGIN && !settings.origin ? withoutOrigin(matching) : matching,
    'respond',
  );
  const bypassers = candidates(matching, 'bypass');
  const isDecisive = (rule: CompiledRule) =>
    sources.some((source) => source.rule === rule) ||
    (rule.tests.length === 0 && (rule.settings.bypass === false || rule.settings.respond === false));
  return {
    settings,
    sources,
    matching,
    rivals: NO_RULES.rivals,
    isContested: false,
    names: matching.filter(isDecisive).map(({ name }) => name),
    responders,
    bypassers,
    limiters: limitersIn(matching),
    overruledBy,
    rewritten: undefined,
    configHash: configHashOf({ settings, sources, overruledBy }),
    formerHashes: [],
    showsAddress: matching.some((rule) =>
      Object.values(rule.settings.responseHeaders ?? {}).some(hasAddress),
    ),
    forResponse: matching.some(needsResponse) ? byResponse(matching, folder) : undefined,
  };
}

/** Gives 404 to each request to which no rule responds, also to one that `respond = false` lets through. */
const withoutOrigin = (matching: readonly CompiledRule[]): CompiledRule[] => [
  ...matching.map((rule) => (rule.settings.respond === false ? { ...NOT_FOUND, tests: rule.tests } : rule)),
  NOT_FOUND,
];

/** Returns the rules with a setting up to the first one that always holds, without those that could change nothing. */
function candidates(
  matching: readonly CompiledRule[],
  setting: 'respond' | 'bypass' | LimitName,
): CompiledRule[] {
  const rules = matching.filter(({ settings }) => settings[setting] !== undefined);
  const certain = rules.findIndex(({ tests }) => tests.length === 0);
  const reachable = certain < 0 ? rules : rules.slice(0, certain + 1);
  return reachable.slice(0, reachable.findLastIndex(({ settings }) => settings[setting] !== false) + 1);
}

/** Returns the rules with any limit, up to the last one that could apply its own. */
function limitersIn(matching: readonly CompiledRule[]): CompiledRule[] {
  const rules = matching.filter(({ settings }) => LIMIT_NAMES.some((name) => name in settings));
  const lasts = LIMIT_NAMES.map((name) => candidates(rules, name).at(-1));
  return rules.slice(0, rules.findLastIndex((rule) => lasts.includes(rule)) + 1);
}

/** Returns a template with the texts that the stars of a rule's `path` match, in the first reading that fits. */
export function filledIn(template: string, rule: CompiledRule, path: string): string {
  const captures = [path, ...readingsOf(path)]
    .map((reading) => capturesOf(rule.path?.wanted ?? [], reading, rule.written.ignoreCase))
    .find((texts) => texts.length > 0);
  return withCaptures(template, captures ?? []);
}

function withRewrite(effectiveRules: EffectiveRules, path: string): EffectiveRules {
  const rule = deciderOf(effectiveRules, 'rewrite')!;
  const rewritten = filledIn(effectiveRules.settings.rewrite!, rule, path).replace(/^\/*/, '/');
  // A star can take part of a segment: `/img*` turns `/img../secret` into `/files/../secret`.
  if (hasDotSegment(rewritten))
    return { ...effectiveRules, responders: [{ ...rule, settings: { respond: 400 } }] };
  return { ...effectiveRules, rewritten, ...rewrittenHashes(effectiveRules, rewritten) };
}

import * as v from 'valibot';
import type { Site } from '../cluster/charter/charter.ts';
import { COUNTRY_POSITIONS } from '../cluster/charter/countries.ts';
import { NO_ORIGIN } from '../cluster/charter/folder.ts';
import { OWN_HOST, originHost, origins } from '../cluster/charter/origin-settings.ts';
import { CONDITIONS, NO_COUNTRY, type Rule, SITE_RULE } from '../cluster/charter/rule.ts';
import { SETTING_NAMES, SETTINGS } from '../cluster/charter/rule-settings.ts';
import { VARIABLES } from '../cluster/charter/variables.ts';
import { networkSet, parseNetwork } from '../core/networks.ts';
import { rulesOf } from './effective-rules.ts';
import { fileHostWarnings } from './file-host-warnings.ts';
import { namesFolder } from './folders.ts';
import { checkHeader, checkHeaderName } from './header-misspellings.ts';
import {
  checkCookie,
  checkDropped,
  checkHostPattern,
  checkLiteral,
  checkMethod,
  checkName,
  checkNetwork,
  checkOrigin,
  checkParameter,
  checkPath,
  checkPop,
  checkTemplate,
  type SpellingCheck,
} from './misspellings.ts';
import { routesOf } from './origins.ts';
import { overflowWildcard, usesOverflow } from './overflow-names.ts';
import { matches, patternOf } from './patterns.ts';
import { isLoop, shadowsIn } from './rule-order.ts';
import { candidateOf } from './shadow-rules.ts';

type CheckedSite = Omit<Site, 'secret' | 'accessKeys'>;

/** Maximum number of warnings that are listed. A generated file repeats its mistake in every rule. */
const WARNINGS_MAX = 20;
/** Maximum number of exceptions in a list that are compared, and of the entries that they are compared with. */
const EXCEPTIONS_MAX = 64;
const COMPARED_MAX = 256;

/**
 * Returns a sentence for each part of the sites that cannot mean what it says. Releases have accepted these, so they are
 * no errors.
 */
export function siteWarnings(sites: readonly CheckedSite[]): string[] {
  const all = sites.flatMap((site) => [...ofSite(candidateOf(site))]);
  const more = all.length - WARNINGS_MAX;
  return more > 0 ? [...all.slice(0, WARNINGS_MAX), `The sites have ${more} more such warnings.`] : all;
}

/** Shows the characters that a terminal would hide. */
const quoted = (text: string): string =>
  JSON.stringify(text).replace(/[^\S ]|\p{Cf}/gu, (char) =>
    char
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join(''),
  );

/** Checks the entries of a key. With `hasExceptions`, a leading `!` is no part of an entry. */
function* checked(key: string, entries: readonly string[] = [], check: SpellingCheck, hasExceptions = true) {
  for (const entry of entries) {
    const mark = hasExceptions && entry[0] === '!' ? '!' : '';
    const { why, meant = [] } = check(entry.slice(mark.length)) ?? {};
    if (why === undefined) continue;
    const proposal = meant.map((one) => quoted(one[0] === '!' ? one : mark + one)).join(', ');
    yield `${key} ${quoted(entry)} ${why}.${proposal && ` Did you mean ${proposal}?`}`;
  }
}

function* ofSite(site: CheckedSite): Iterable<string> {
  for (const text of [...ofFields(site), ...ofOverflow(site), ...fileHostWarnings(site), ...ofFolders(site)])
    yield `site ${site.id}: ${text}`;
  for (const folder of site.folders ?? []) {
    const texts = [
      ...fileHostWarnings(site, folder),
      ...ofSettings({ name: folder.path, ...folder.settings }),
      ...checked('watch', folder.watch, checkPath),
    ];
    for (const text of texts) yield `site ${site.id}, folder ${folder.path}: ${text}`;
  }
  yield* ofSearches(site);
  const hosts = new Set(site.hosts);
  const shadowsOf = shadowsIn(site.rules ?? []);
  for (const [position, rule] of (site.rules ?? []).entries()) {
    const place = rule.name === SITE_RULE ? `site ${site.id}` : `site ${site.id}, rule ${rule.name}`;
    for (const text of [...ofConditions(rule, hosts), ...ofSettings(rule), ...shadowsOf(position)])
      yield `${place}: ${text}`;
    if (isLoop(site, hosts, rule))
      yield `${place}: location matches the rule again, so clients are redirected without end. Except it with "!" in \`path\` or \`host\`; for HTTPS, use \`httpsRedirect\`.`;
  }
}

function* ofFields(site: CheckedSite): Iterable<string> {
  if (site.hosts.length === 0) yield 'hosts is empty, so no request reaches the site.';
  yield* checked('hosts', site.hosts, checkSiteHost, false);
  yield* checked('allow', site.allow, checkPop, false);
  yield* checked('normalise.dropParameters', site.normalise.dropParameters, checkDropped, false);
  yield* checked('watch', site.watch, (entry) => (/^[/*]/.test(entry) ? checkPath(entry) : undefined));
  if (/\s/.test(site.zone ?? '')) yield `zone ${quoted(site.zone ?? '')} has white space, which no name has.`;
  if (site.originHost !== undefined && !v.is(originHost, site.originHost))
    yield `originHost ${quoted(site.originHost)} is no host name. Remove the key to send the name that the client used, or write "${OWN_HOST}" for that of the origin.`;
  if (v.is(origins, site.origin) && !/,https?:/.test(site.origin)) {
    // A list of origins is a setting, of which this is the first entry.
    if (!site.rules?.some((rule) => rule.name === SITE_RULE && rule.origin))
      yield* checked('origin', [site.origin], checkOrigin);
    return;
  }
  const urls = site.origin.split(/[\s,;]+(?=https?:)/);
  // The URL may have a password.
  yield urls.length > 1
    ? `origin is one URL, and not a list. Did you mean [${urls.map((url) => quoted(url.replace(/\/\/[^/]*@/, '//'))).join(', ')}]?`
    : 'origin is no base URL such as "https://origin.example.net:8443". It may have no blanks, query or credentials, which belong in `originAuth`, and its port must be below 65536.';
}

/** Finds the keys of a site that do something else in its folders than they seem to. */
function* ofFolders({ origin, folders = [], rules = [], watch = [] }: CheckedSite): Iterable<string> {
  if (origin !== NO_ORIGIN && folders.length > 0 && rules.some((rule) => rule.authorize && !rule.path))
    yield 'in a folder, `authorize` asks the origin of that folder, and sends it the passwords of clients. If only the origin of the site knows them, move `authorize` into a rule whose `path` leaves the folders out.';
  const ofOrigins = rules.flatMap((rule) => {
    const key = rule.origin
      ? undefined
      : SETTING_NAMES.find((name) => name in rule && SETTINGS[name].belongsTo === 'origin');
    return key ? { rule, key } : [];
  });
  for (const { path } of folders) {
    const entry = watch.find((one) => one.includes('*') && one.replace(/^!/, '').startsWith(path));
    if (entry)
      yield `watch ${quoted(entry)} has no effect in the folder ${path}. Write it in the \`watch\` of that folder, as ${quoted(entry.replace(path, '/'))}.`;
    for (const { rule, key } of ofOrigins)
      if (namesFolder(rule, path))
        yield `${key} of the rule ${rule.name} has no effect in the folder ${path}. Write it on the folder, or give the rule an \`origin\`.`;
  }
}

function* ofOverflow(site: CheckedSite): Iterable<string> {
  if (!usesOverflow(site)) return;
  const { zone, hosts, allow, certificate, certificateNames } = site;
  if (site.private) yield 'overflow has no effect on a private site.';
  if (allow.length === 1 && allow[0] !== '*') yield 'overflow needs a second PoP in `allow`.';
  if (hosts.includes('*')) yield 'overflow applies only to the names that `hosts` lists, and not to "*".';
  if (zone === undefined) yield 'overflow needs a `zone`, in which its redirects name the other PoP.';
  else if (certificate && !certificateNames?.includes(overflowWildcard(zone)))
    yield `overflow needs ${quoted(overflowWildcard(zone))} in \`certificateNames\` to redirect over HTTPS.`;
  const lists = rulesOf(site).flatMap(({ cors }) => (cors ? [(cors as { origins: string[] }).origins] : []));
  if (lists.length > 0 && !lists.flat().includes('*'))
    yield 'overflow redirects players in browsers only if `cors.origins` has "*".';
}

/** Finds the rules that repeat origins with different files. A rule with its own `origin` inherits no `nextAfter404`. */
function* ofSearches(site: CheckedSite): Iterable<string> {
  const { rules = [] } = site;
  if (!rules.some((rule) => rule.nextAfter404)) return;
  const routes = routesOf(site);
  const serverOf = (url: string) => URL.parse(url)?.origin;
  const searched = new Set(routes.flatMap((route) => (route.nextAfter404 ? route.origin.map(serverOf) : [])));
  const silent = new Set(
    rules.filter((rule) => rule.origin && rule.nextAfter404 === undefined).map(({ name }) => name),
  );
  for (const { rule, origin } of routes.slice(1))
    if (silent.has(rule) && origin.filter((url) => searched.has(serverOf(url))).length > 1)
      yield `site ${site.id}, rule ${rule}: a rule with its own \`origin\` inherits no \`nextAfter404\`, so a later origin responds while the first is down. Add nextAfter404 = true, or false if they have the same files here.`;
}

const checkSiteHost: SpellingCheck = (host) => {
  const meant = host === '_' ? '*' : host.replace(/^\.+|\.+$|\.(?=\.)/g, '');
  return meant === host ? undefined : { why: 'matches no request; list each name in full', meant: [meant] };
};

const checkCountry: SpellingCheck = (code) =>
  code === NO_COUNTRY || COUNTRY_POSITIONS.has(code)
    ? undefined
    : { why: 'is no country of ISO 3166', meant: code === 'UK' ? ['GB'] : [] };

function hostCheckOf(names: ReadonlySet<string>): SpellingCheck {
  const isServed = (entry: string) =>
    names.has('*') ||
    names.has(entry) ||
    (entry.includes('*') && [...names].some((host) => matches(patternOf(entry), host)));
  return (entry) => {
    const found = checkHostPattern(entry);
    if (found || isServed(entry)) return found;
    const meant = [`www.${entry}`, entry.replace(/^(?:www|\*)\./, '')].filter((host) => names.has(host));
    return { why: 'matches none of the `hosts` of the site', meant };
  };
}

function* ofConditions(rule: Rule, hosts: ReadonlySet<string>): Iterable<string> {
  yield* checked('host', rule.host, hostCheckOf(hosts));
  yield* checked('path', rule.path, (path) => checkPath(path) ?? checkPathOf(rule, path, hosts));
  yield* checked('method', rule.method, checkMethod);
  yield* checked('query', rule.query, checkParameter);
  yield* checked('cookie', rule.cookie, checkCookie);
  yield* checked('header', rule.header, checkHeader);
  yield* checked('from', rule.from, checkNetwork);
  yield* checked('country', rule.country, checkCountry);
  if (rule.from?.includes('0.0.0.0/0') && !rule.from.includes('::/0'))
    yield 'from "0.0.0.0/0" leaves out clients with IPv6. Did you mean "0.0.0.0/0", "::/0"?';
  if (rule.from?.includes('::/0') && !rule.from.includes('0.0.0.0/0'))
    yield 'from "::/0" leaves out clients with IPv4. Did you mean "0.0.0.0/0", "::/0"?';
  for (const key of CONDITIONS) {
    const entries = rule[key] ?? [];
    const excepted = entries.filter((entry) => entry[0] === '!').slice(0, EXCEPTIONS_MAX);
    const tests = excepted.map((one) => (key === 'from' ? withinNetwork : withinPattern)(one.slice(1)));
    const lost = entries
      .slice(0, COMPARED_MAX)
      .find((entry) => entry[0] !== '!' && tests.some((test) => test(entry)));
    if (lost)
      yield `${key} ${quoted(lost)} never matches, because an exception covers it, whatever the order.`;
  }
}

const withinPattern = (outer: string) => (entry: string) => matches(patternOf(outer), entry);

function withinNetwork(outer: string): (entry: string) => boolean {
  const [contains, least] = [networkSet([outer]), parseNetwork(outer).length];
  return (entry) => {
    const { bytes, length } = parseNetwork(entry);
    return length >= least && contains(bytes);
  };
}

/** Checks what is wrong with a path only because of its site or its rule. */
function checkPathOf(rule: Rule, path: string, hosts: ReadonlySet<string>): ReturnType<SpellingCheck> {
  const [, host = '', rest = ''] = /^\*\.?([^/]+)(\/.*)/.exec(path) ?? [];
  if (hosts.has(host) || hosts.has(`www.${host}`))
    return { why: 'has a host, which belongs in `host`', meant: [rest] };
  // A long list is generated, and comparing all its entries with each other would take minutes.
  const others = (rule.path?.length ?? 0) <= COMPARED_MAX ? rule.path : undefined;
  const hasCaptures = [rule.location, rule.rewrite].some((text) => /\$[1-9]/.test(String(text)));
  if (hasCaptures && path.includes('**'))
    return { why: 'has two captures, of which the first is empty', meant: [path.replace(/\*{2,}/g, '*')] };
  const direct = path.replace('/**/', '/');
  if (direct !== path && others?.includes(path) && !others.includes(direct))
    return { why: 'needs a folder in place of **, unlike a glob', meant: [direct, path.replace('**', '*')] };
  const guards = rule.bypass === true || Number(rule.respond) >= 400;
  const hasFolder = () => others?.some((other) => other.replace(/^!/, '').startsWith(`${path}*`));
  if (guards && /^[^*]+\/$/.test(path) && others?.includes(path) && !hasFolder())
    return { why: 'matches nothing below this folder', meant: [`${path}*`] };
  if (guards && /\/(?:(?:wp-)?admin|api|private|internal|account|cart|checkout)\.\*$/.test(path))
    return { why: 'needs the dot, which %2E would say', meant: [path.replace(/\.\*$/, '*')] };
  if (path === '/.*' && rule.respond === undefined)
    return { why: 'matches only names that start with a dot, which %2E would say', meant: ['/*'] };
  return undefined;
}

function* ofSettings(rule: Rule): Iterable<string> {
  const key = rule.key as { query?: string[]; cookies?: string[]; headers?: string[] } | undefined;
  yield* checked('key.query', key?.query, checkName);
  yield* checked('key.cookies', key?.cookies, checkName);
  yield* checked('key.headers', key?.headers, checkHeaderName);
  yield* checked('follow', rule.follow as string[] | undefined, checkHostPattern);
  yield* checked('origin', [rule.origin ?? []].flat() as string[], checkOrigin);
  for (const name of ['location', 'rewrite'] as const)
    if (typeof rule[name] === 'string') yield* checked(name, [rule[name]], checkTemplate, false);
  for (const name of ['requestHeaders', 'responseHeaders'] as const)
    for (const [header, value] of Object.entries(rule[name] ?? {})) {
      yield* checked(name, [header], checkHeaderName, false);
      // The value may be a secret.
      const found = typeof value === 'string' && checkLiteral(value.replace(VARIABLES[name], ''));
      if (found) yield `${name}.${header} ${found.why}.`;
    }
}

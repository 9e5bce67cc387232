import type { Site } from '../../cluster/charter/charter.ts';
import { CONDITIONS, type Rule } from '../../cluster/charter/rule.ts';
import { pairOf } from '../../sites/conditions.ts';
import { rulesOf } from '../../sites/effective-rules.ts';
import { matches, patternOf } from '../../sites/patterns.ts';
import type { Play } from './known-urls.ts';
import type { SiteChange } from './site-change.ts';

// A guard for /admin* must hold although nobody has tried it lately. So each rule yields one request that meets its
// conditions, and one more for each further entry and each exception.

/** Maximum number of requests for a site, and for one condition of a rule. */
const REQUESTS_MAX = 2_000;
const ENTRIES_MAX = 32;
/** Stands for the text that a star matches. */
export const ANY = 'any';
/** An address for documentation (RFC 5737). */
const OUTSIDER = '198.51.100.1';

type Condition = (typeof CONDITIONS)[number];

/** Returns a GET that no client has sent. */
export const requestFor = (host: string, target: string, secure: boolean): Play => ({
  method: 'GET',
  host,
  target,
  secure,
  address: OUTSIDER,
  raw: [],
  status: 0,
  isCacheable: false,
  weight: 0,
  derived: '',
});

/** Returns a request that also meets one entry of a condition. Its description has no value, which may be a secret. */
function meeting(play: Play, condition: Condition, entry: string, { hosts }: Site): Play {
  const pattern = entry.replace(/^!/, '');
  const text = pattern.replaceAll('*', ANY);
  const [name, value] = text.includes('=') ? pairOf(text) : [text, '1'];
  const saying = (words: string) => ({ ...play, derived: `${play.derived} ${words}` });
  switch (condition) {
    case 'host':
      return { ...play, host: hosts.find((host) => matches(patternOf(pattern), host)) ?? text };
    case 'path':
      return {
        ...play,
        target: pattern
          .replace(/(?<=\w)\*$/, '/*')
          .replaceAll('*', ANY)
          .replace(/^\/?/, '/'),
      };
    case 'method':
      return { ...play, method: pattern.includes('*') ? 'GET' : pattern };
    case 'query':
      return { ...play, target: `${play.target}?${name}=${value}` };
    case 'cookie':
      return { ...saying(`with the cookie ${name}`), raw: [...play.raw, 'cookie', `${name}=${value}`] };
    case 'header':
      return { ...saying(`with the header ${name}`), raw: [...play.raw, name, value] };
    case 'country':
      return { ...saying(`from ${pattern}`), countryOf: () => pattern };
    case 'type':
    case 'status':
      return play;
    case 'from':
      return { ...saying(`from ${pattern}`), address: pattern.replace(/\/.*/, '') };
  }
}

function* requestsOf(
  rule: Rule,
  base: Play,
  site: Site,
  isEdited: (entry: string) => boolean,
): Generator<Play> {
  const build = (varied?: Condition, entry?: string) =>
    CONDITIONS.reduce(
      (play, condition) => {
        const chosen = condition === varied ? entry : rule[condition]?.find((one) => one[0] !== '!');
        return chosen === undefined ? play : meeting(play, condition, chosen, site);
      },
      {
        ...base,
        method: ['GET', 'POST', 'DELETE'].find((one) => !rule.method?.includes(`!${one}`)) ?? 'PATCH',
      },
    );
  const first = build();
  yield first;
  if (rule.ignoreCase)
    yield { ...first, target: first.target.replace(/[a-z]/, (letter) => letter.toUpperCase()) };
  for (const condition of CONDITIONS) {
    const entries = rule[condition] ?? [];
    if (entries.length === 1 && entries[0]?.[0] !== '!') continue;
    for (const entry of [...new Set([...entries.filter(isEdited), ...entries])].slice(0, ENTRIES_MAX))
      yield build(condition, entry);
  }
}

/** Returns requests for the rules of both versions, those of the edited rules and entries first. */
export function derivedRequests({ old, removed, added }: SiteChange, base: Play): Play[] {
  const entriesOf = (rules: readonly Rule[]) =>
    new Set(rules.flatMap((rule) => CONDITIONS.flatMap((condition) => rule[condition] ?? [])));
  const [before, after] = [entriesOf(removed), entriesOf(added)];
  const plays = new Map<string, Play>(old.httpsRedirect ? [['', { ...base, secure: false }]] : []);
  for (const rule of new Set([...removed, ...added, ...rulesOf(old)])) {
    if (plays.size >= REQUESTS_MAX) break;
    for (const play of requestsOf(rule, base, old, (entry) => before.has(entry) !== after.has(entry)))
      plays.set(JSON.stringify(play), play);
  }
  return [...plays.values()];
}

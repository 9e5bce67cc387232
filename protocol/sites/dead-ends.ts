import type { Site } from '../cluster/charter/charter.ts';
import { locationOf } from './actions.ts';
import { type CompiledRule, effectiveRulesOf, type RuledSite, rulesOf } from './effective-rules.ts';

/** Browsers give up after this many redirects. */
const REDIRECTS_MAX = 20;
/** Statuses with which an operator closes a site on purpose. */
const CLOSED: readonly unknown[] = [410, 451];
/** Stands for the hosts of a site that has `*`. */
const ANY_HOST = 'any.invalid';
const PATHS = ['/', '/any/page'];

/** A rule that leaves clients without content. A status below 400 is a redirect loop. */
export interface DeadEnd {
  readonly rule: string;
  readonly status: number;
}

type HostedSite = RuledSite & Pick<Site, 'hosts'>;

/** Returns the rule with which every request for a site ends in an error or a redirect loop, whoever sends it. */
export function deadEndOf(site: HostedSite): DeadEnd | undefined {
  const responses = rulesOf(site).flatMap(({ respond }) => respond ?? []);
  if (responses.length === 0 || responses.some((status) => status === false || CLOSED.includes(status)))
    return undefined;
  const hosts = site.hosts.map((host) => (host === '*' ? ANY_HOST : host));
  const ends = hosts.flatMap((host) => PATHS.map((path) => follow(site, host, path)));
  const [first] = ends;
  if (!first || ends.includes(undefined)) return undefined;
  // A site that consists of redirects answers all other paths with an error.
  const isRedirecting = first.status >= 400 && responses.some((status) => Number(status) < 400);
  return isRedirecting ? undefined : first;
}

const coversAll = ({ written: { path = [] } }: CompiledRule): boolean =>
  path.length === 0 || (path.some((one) => /^\/?\*$/.test(one)) && !path.some((one) => one.startsWith('!')));

const takesEveryGet = ({ tests }: CompiledRule): boolean =>
  tests.every(
    (test) => test.kind === 'method' && test.holds({ method: 'GET', query: '', address: '', raw: [] }),
  );

function follow(site: HostedSite, host: string, path: string): DeadEnd | undefined {
  let url = new URL(`http://${host}${path}`);
  for (let hops = 0; ; hops += 1) {
    const { hostname, pathname, search } = url;
    const rule = effectiveRulesOf(site, hostname, pathname).responders.find(takesEveryGet);
    const status = rule?.settings.respond;
    if (!rule || !status || !coversAll(rule)) return undefined;
    if (status >= 400 || hops === REDIRECTS_MAX) return { rule: rule.name, status };
    const location = locationOf(rule, pathname, search.slice(1));
    if (location === undefined || !URL.canParse(location, url.href)) return undefined;
    url = new URL(location, url);
    if (url.port !== '' || (url.hostname !== hostname && !site.hosts.includes(url.hostname)))
      return undefined;
  }
}

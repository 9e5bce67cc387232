import { X509Certificate } from 'node:crypto';
import { resolve } from 'node:path';
import type { Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import { type Rule, SITE_RULE } from '../../protocol/cluster/charter/rule.ts';
import { type RuledSite, rulesOf } from '../../protocol/sites/effective-rules.ts';
import { type Route, routesOf } from '../../protocol/sites/origins.ts';
import { readWritten } from '../config/written-text.ts';
import { invalid } from './toml-issues.ts';

const CA_FILE_BYTES_MAX = 4 << 20;
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

const placeOf = (where: string, rule: string): string =>
  rule === SITE_RULE ? where : `${where}, rule ${rule}`;

/** Replaces the file in `originTls.ca` with its certificates. Throws `CHARTER_INVALID`. */
export function withAuthorities(rule: Rule, directory: string, where: string): Rule {
  const tls = rule.originTls as Route['originTls'];
  if (tls?.ca === undefined) return rule;
  try {
    // Only the certificates are copied, because the file may also contain a private key.
    const found = readWritten(resolve(directory, tls.ca), CA_FILE_BYTES_MAX).match(CERTIFICATE) ?? [];
    if (found.length === 0) throw new Error('it contains none');
    return {
      ...rule,
      originTls: { ...tls, ca: found.map((pem) => new X509Certificate(pem).toString()).join('') },
    };
  } catch (error) {
    const problem = `expected a file with certificates in PEM (${(error as Error).message})`;
    throw invalid(placeOf(where, rule.name), `originTls.ca = ${JSON.stringify(tls.ca)}: ${problem}`);
  }
}

/** Checks the origin settings that a site, its rules and its preset yield together. Throws `CHARTER_INVALID`. */
export function checkRoutes(site: RuledSite & Pick<Site, 'origin'>, where: string): void {
  const routes = routesOf(site);
  for (const route of routes) {
    const problem = problemOf(route);
    if (problem)
      throw invalid(route.folder ? `${where}, folder ${route.folder}` : placeOf(where, route.rule), problem);
  }
  // Refuse an exception that keeps the list, because failover would let a later origin supply the first one's names.
  const searched = routes.find(({ nextAfter404, folder }) => nextAfter404 && !folder);
  const exception = site.rules?.find(
    ({ name, origin, nextAfter404 }) => name !== SITE_RULE && nextAfter404 === false && !origin,
  );
  if (searched && exception)
    throw invalid(
      placeOf(where, exception.name),
      'nextAfter404 = false needs an `origin` in the same rule, or a later origin would respond while the first is down. ' +
        `To ask only the first, write origin = ${JSON.stringify(searched.origin[0])}` +
        (searched.originHost ? `, originHost = ${JSON.stringify(searched.originHost)}` : ''),
    );
}

function problemOf({ origin, originTls, originAuth, nextAfter404 }: Route): string | undefined {
  if (nextAfter404 && origin.length < 2)
    return 'nextAfter404 needs several origins, as in origin = ["https://own.example.net", "https://mirror.example.com"]';
  if (originTls && !origin.some((url) => url.startsWith('https:')))
    return 'originTls has no effect, because no `origin` starts with https://';
  if (!originAuth) return undefined;
  const { kind, name, region, secret } = originAuth;
  if (kind === undefined) return 'originAuth.kind is missing: expected "s3", "registry" or "header"';
  if (kind !== 'header' && name !== undefined)
    return `originAuth.name is for the kind "header", not "${kind}"`;
  if (kind !== 's3' && region !== undefined) return `originAuth.region is for the kind "s3", not "${kind}"`;
  if (kind === 'header' && name === undefined)
    return 'originAuth.name is missing: expected the name of the header';
  if (kind === 'header' && secret === undefined)
    return 'originAuth.secret is missing: expected the name of a file in `secrets.directory`';
  return undefined;
}

/** Returns a warning for each site whose secret may reach further than the operator thinks. */
export const secretWarnings = ({ sites }: Charter): string[] => [
  ...readerWarnings(sites),
  ...sites.flatMap(searchWarnings),
];

function searchWarnings(site: Site): string[] {
  const route = routesOf(site).find(({ nextAfter404, originAuth }) => nextAfter404 && originAuth?.secret);
  if (!route) return [];
  return [
    `site ${site.id}: with \`nextAfter404\`, ${route.origin.slice(1).join(' and ')} gets the secret "${route.originAuth?.secret}" too. ` +
      'If that server is not yours, give your own paths a rule with their `origin` and `originAuth`.',
  ];
}

/** Names the sites that let any client read with a secret of the PoPs. */
const readerWarnings = (sites: readonly Site[]): string[] =>
  sites.flatMap((site) => {
    const auth = routesOf(site).find(({ originAuth }) => originAuth?.secret && originAuth.kind !== 'header');
    const isGuarded = site.private || rulesOf(site).some((rule) => rule.from || rule.authorize);
    if (!auth || isGuarded) return [];
    return [
      `site ${site.id}: every client can read whatever the secret "${auth.originAuth?.secret}" can. If that is not ` +
        'intended, set `private = true` or `authorize = "origin"`, or add a rule with `from`.',
    ];
  });

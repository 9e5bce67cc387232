import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { OWN_HOST } from '../../../protocol/cluster/charter/origin-settings.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { fileRoutesOf, type Route, routesOf } from '../../../protocol/sites/origins.ts';
import { OUTAGE_ADVICE, plansForOutages } from '../../../protocol/sites/outages.ts';
import { DEFAULT_SITE, standaloneAddresses } from '../../cluster/standalone.ts';
import type { Config } from '../../config/config.ts';
import { tcpListeners } from '../../config/listeners.ts';
import { printEndpoint } from '../../config/units.ts';
import { openProxy, proxyOptionsOf } from '../../http/origins/proxy-login.ts';
import { Secrets, secretsDirectory } from '../../http/origins/secrets.ts';
import { trustSystem } from '../../platform/authorities.ts';
import { type OutgoingProxy, requestTo } from '../../platform/outgoing-proxy.ts';
import {
  type Finding,
  failure,
  findingOf,
  mapConcurrently,
  ok,
  PROBE_MS,
  reasonOf,
  warning,
} from './finding.ts';
import { proxyFailure } from './proxy.ts';

export interface OriginProbe {
  readonly finding: Finding;
  readonly status?: number;
  /** Smallest clock skew that explains the origin's `Date`, ms. Positive if the local clock is ahead. */
  readonly skewMs?: number;
}

interface Target extends Pick<Route, 'originTls'> {
  readonly origin: string;
  /** The origin with its folder, as findings name it. */
  readonly label: string;
  readonly isFileHost: boolean;
  readonly host: string;
  readonly proxy: OutgoingProxy | undefined;
  /** How the operator gives the origin its own name as `Host`. */
  readonly setting: string;
}

/** Requests the root of each origin and file host, with the `Host` that clients of one of its sites cause, and without credentials. */
export function probeOrigins(sites: readonly Site[], config: Config): Promise<OriginProbe[]> {
  const targets = sites.flatMap((site) => targetsOf(site, config));
  return mapConcurrently([...new Map(targets.map((one) => [one.label, one])).values()], probeWithHost);
}

function targetsOf(site: Site, config: Config): Target[] {
  const ofFiles = fileRoutesOf(site);
  return [...ofFiles, ...routesOf(site)].flatMap((route) =>
    route.origin.map((origin) => {
      const named = route.originHost ?? site.hosts.find((name) => !name.includes('*')) ?? ownHost(config);
      const isOfFlag = config.origin !== undefined && site.id === DEFAULT_SITE;
      const folder = `the folder ${route.folder} of ${site.id}`;
      const setting = isOfFlag
        ? `--origin-host ${new URL(origin).host}`
        : `originHost = "${OWN_HOST}" to ${route.folder ? folder : `the site ${site.id}`}`;
      return {
        ...route,
        proxy: openProxy(proxyOptionsOf(config)),
        origin,
        label: route.folder ? `${origin} for ${folder}` : origin,
        isFileHost: ofFiles.includes(route),
        host: named === OWN_HOST ? new URL(origin).host : named,
        setting,
      };
    }),
  );
}

/** Returns the `Host` of a client that uses the address of this PoP, as is usual while a site has no host names. */
function ownHost(config: Config): string {
  const [listener] = tcpListeners(config.http);
  if (!listener) return OWN_HOST;
  const [host = '127.0.0.1'] = standaloneAddresses(config);
  return new URL(`${listener.secure ? 'https' : 'http'}://${printEndpoint({ ...listener, host })}`).host;
}

/** Finds an origin with virtual hosts that does not know the name of the site, but only its own. */
async function probeWithHost(target: Target): Promise<OriginProbe> {
  const { origin, label, host, setting } = target;
  const own = new URL(origin).host;
  const found = await probe(target);
  if (host === own || (found.status ?? 0) < 400) return found;
  const { status } = await probe({ ...target, host: own });
  if (status === undefined || status >= 400) return found;
  const message = `${label} responds with ${found.status} to the \`Host: ${host}\` of clients, but with ${status} to its own name`;
  return { ...found, finding: warning(message, `Add ${setting}, or make the origin accept that name.`) };
}

/** Names the sites that an outage of their origin would partly take down. That may be intended, so it is no warning. */
export function checkOutages(sites: readonly Site[], config: Config): Finding[] {
  const [first, ...others] = sites.filter((site) => !plansForOutages(site, config.http));
  const more = others.length > 0 ? ` and ${others.length} more` : '';
  return first
    ? [
        ok(
          `only paths with a \`lifetime\` outlast an outage at the site ${first.id}${more}. ${OUTAGE_ADVICE}`,
        ),
      ]
    : [];
}

/** Checks the files with credentials for origins. A running daemon checks them itself, as its directory may differ. */
export const checkSecrets = (sites: readonly Site[], config: Config): Finding[] =>
  new Secrets(secretsDirectory(config))
    .problemsOf(sites.flatMap(routesOf), config.proxy.secret)
    .map(findingOf);

async function probe({ origin, label, isFileHost, host, originTls, proxy }: Target): Promise<OriginProbe> {
  const url = new URL(origin);
  const name = originTls?.name ?? url.hostname;
  const via = proxy?.covers(url) ? proxy.url.origin : undefined;
  const command = `\`curl -v ${via ? `-p -x ${via} ` : ''}-H 'Host: ${host}' ${origin}\``;
  const sentAt = Date.now();
  try {
    const request = requestTo(
      url,
      {
        headers: { host },
        agent: false,
        // As in the daemon, the certificate must be valid for the URL, not for the Host header.
        servername: isIP(name.replace(/[[\]]/g, '')) ? '' : name,
        ca: [originTls?.ca ?? [], originTls?.ca && !isFileHost ? [] : trustSystem()].flat(),
        signal: AbortSignal.timeout(PROBE_MS),
      },
      proxy,
    );
    const [response] = (await once(request.end(), 'response')) as [IncomingMessage];
    request.on('error', () => undefined).destroy();
    const { statusCode = 0, headers } = response;
    const message = `${label} responds with ${statusCode} in ${Date.now() - sentAt} ms${via ? ', through the proxy' : ''}`;
    const finding =
      statusCode < 500
        ? ok(message)
        : warning(message, `Repeat it with ${command}, and read the log of the origin.`);
    // A response from a cache may have an old date.
    const date = headers.age === undefined ? Date.parse(headers.date ?? '') : Number.NaN;
    if (Number.isNaN(date)) return { finding, status: statusCode };
    // `Date` is rounded down to a second, and was set at some time between request and response.
    const skewMs = Math.max(0, sentAt - 1000 - date) + Math.min(0, Date.now() - date);
    return { finding, status: statusCode, skewMs };
  } catch (error) {
    if (error instanceof PresageError) return { finding: proxyFailure(label, error) };
    const remedy = `Check the URL, firewall and TLS certificate of the origin with ${command}.`;
    return { finding: failure(`${label}: ${reasonOf(error)}`, remedy) };
  }
}

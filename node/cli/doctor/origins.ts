import { once } from 'node:events';
import { request as http, type IncomingMessage } from 'node:http';
import { request as https } from 'node:https';
import { isIP } from 'node:net';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { OWN_HOST } from '../../../protocol/cluster/charter/origin-settings.ts';
import { type Route, routesOf } from '../../../protocol/sites/origins.ts';
import type { Config } from '../../config/config.ts';
import { Secrets, secretsDirectory } from '../../http/origins/secrets.ts';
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

export interface OriginProbe {
  readonly finding: Finding;
  /** Smallest clock skew that explains the origin's `Date`, ms. Positive if the local clock is ahead. */
  readonly skewMs?: number;
}

interface Target extends Pick<Route, 'originTls'> {
  readonly origin: string;
  readonly host: string;
}

/** Requests the root of each origin once, with the host name of one of its sites, and without credentials. */
export const probeOrigins = (sites: readonly Site[]): Promise<OriginProbe[]> =>
  mapConcurrently([...new Map(sites.flatMap(targetsOf).map((one) => [one.origin, one])).values()], probe);

const targetsOf = (site: Site): Target[] =>
  routesOf(site).flatMap((route) =>
    route.origin.map((origin) => {
      const named = route.originHost ?? site.hosts.find((name) => !name.includes('*')) ?? OWN_HOST;
      return { ...route, origin, host: named === OWN_HOST ? new URL(origin).host : named };
    }),
  );

/** Checks the files with credentials for origins. A running daemon checks them itself, as its directory may differ. */
export const checkSecrets = (sites: readonly Site[], config: Config): Finding[] =>
  new Secrets(secretsDirectory(config)).problemsOf(sites.flatMap(routesOf)).map(findingOf);

async function probe({ origin, host, originTls }: Target): Promise<OriginProbe> {
  const url = new URL(origin);
  const name = originTls?.name ?? url.hostname;
  const command = `\`curl -v -H 'Host: ${host}' ${origin}\``;
  const sentAt = Date.now();
  try {
    const request = (url.protocol === 'https:' ? https : http)(url, {
      headers: { host },
      agent: false,
      // As in the daemon, the certificate must be valid for the URL, not for the Host header.
      servername: isIP(name.replace(/[[\]]/g, '')) ? '' : name,
      ca: originTls?.ca,
      signal: AbortSignal.timeout(PROBE_MS),
    });
    const [response] = (await once(request.end(), 'response')) as [IncomingMessage];
    request.on('error', () => undefined).destroy();
    const { statusCode = 0, headers } = response;
    const message = `${origin} responds with ${statusCode} in ${Date.now() - sentAt} ms`;
    const finding =
      statusCode < 500
        ? ok(message)
        : warning(message, `Repeat it with ${command}, and read the log of the origin.`);
    // A response from a cache may have an old date.
    const date = headers.age === undefined ? Date.parse(headers.date ?? '') : Number.NaN;
    if (Number.isNaN(date)) return { finding };
    // `Date` is rounded down to a second, and was set at some time between request and response.
    return { finding, skewMs: Math.max(0, sentAt - 1000 - date) + Math.min(0, Date.now() - date) };
  } catch (error) {
    const remedy = `Check the URL, firewall and TLS certificate of the origin with ${command}.`;
    return { finding: failure(`${origin}: ${reasonOf(error)}`, remedy) };
  }
}

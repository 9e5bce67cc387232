import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { get as getPlain, type IncomingMessage } from 'node:http';
import { get as getSecure } from 'node:https';
import { text } from 'node:stream/consumers';
import type { Daemon } from '../../e2e/daemon.ts';
import { type Visit, ZONES } from './shop.ts';

/** Returns what a visitor notices at one PoP, from DNS to the last redirect. It shares no code with the rehearsal. */
export async function visit(
  pop: Daemon,
  ca: string,
  { url: first, headers, from = '127.8.0.1' }: Visit,
): Promise<string> {
  const dns = new Resolver();
  dns.setServers([pop.ready.dns!]);
  let url = new URL(first);
  try {
    for (let hops = 0; hops < 6; hops += 1) {
      const zone = ZONES[url.hostname];
      if (!zone) return 'an unknown host';
      await dns.resolve4(zone);
      const place = {
        host: pop.ready.dns!.split(':')[0],
        servername: url.hostname,
        localAddress: from,
        ca,
        agent: false,
      };
      const request = {
        ...place,
        path: url.pathname + url.search,
        headers: { ...headers, host: url.hostname },
      };
      const [response] = (await once(
        (url.protocol === 'https:' ? getSecure : getPlain)(request),
        'response',
      )) as [IncomingMessage];
      const body = (await text(response)).replace(/ nonce=.*/, '');
      const { statusCode = 0, headers: got } = response;
      if (statusCode >= 400) return 'an error';
      if (got.location === undefined) {
        const isOutdated =
          /^\/(?:stock|cart)/.test(url.pathname) && /; hit|peer/.test(String(got['cache-status']));
        const cors = headers?.origin && got['access-control-allow-origin'];
        return [
          url.protocol,
          body,
          cors,
          'strict-transport-security' in got && 'HSTS',
          isOutdated && 'outdated',
        ]
          .filter(Boolean)
          .join(' ');
      }
      url = new URL(got.location, url);
    }
    return 'a loop';
  } catch (error) {
    return String((error as NodeJS.ErrnoException).code);
  }
}

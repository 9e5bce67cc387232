import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { rulesOf } from '../../../protocol/sites/effective-rules.ts';
import { fileRoutesOf, routesOf } from '../../../protocol/sites/origins.ts';
import type { Config } from '../../config/config.ts';
import { openProxy, proxyOptionsOf } from '../../http/origins/proxy-login.ts';
import { hostOf, portOf } from '../../platform/outgoing-proxy.ts';
import { asSentence } from '../../platform/wording.ts';
import { type Finding, failure, mapConcurrently, ok, PROBE_MS, warning } from './finding.ts';

/** Opens a tunnel to an origin, and to each other server that this PoP needs. Sends nothing through it. */
export async function checkProxy(config: Config, charter: Charter | undefined): Promise<Finding[]> {
  const proxy = openProxy(proxyOptionsOf(config));
  if (!proxy) return [];
  const { sites = [], acme } = charter ?? {};
  const covered = (urls: readonly (string | undefined)[]) =>
    urls
      .flatMap((url) => URL.parse(url?.replace(/^ws/, 'http') ?? '') ?? [])
      .filter((url) => proxy.covers(url));
  // The check `origin` requests all origins through the proxy.
  const origins = covered(sites.flatMap(routesOf).flatMap(({ origin }) => origin));
  const files = new Set(sites.flatMap(fileRoutesOf).flatMap(({ origin }) => origin));
  const others = covered([...files, acme?.directory, ...config.signals.mastodon, config.signals.jetstream]);
  const findings = await mapConcurrently([...origins.slice(0, 1), ...others], async (url) => {
    try {
      (await proxy.tunnel(hostOf(url), portOf(url), AbortSignal.timeout(PROBE_MS))).destroy();
      return ok(`${proxy.url.origin} opens a tunnel to ${url.host}`);
    } catch (error) {
      if (error instanceof PresageError) return proxyFailure(url.origin, error);
      return failure(
        `${url.origin}: the proxy has not answered within ${PROBE_MS / 1000} s`,
        'Check proxy.url, and the log of the proxy.',
      );
    }
  });
  const following = sites.find((site) =>
    rulesOf(site).some(({ follow }) =>
      (follow as string[] | undefined)?.some((host) => /^[^!]*\*/.test(host)),
    ),
  );
  const name =
    following &&
    covered(routesOf(following).flatMap(({ origin }) => origin))
      .map(hostOf)
      .find((host) => !isIP(host));
  if (!name || (await lookup(name).catch(() => undefined))) return findings;
  const message = `this PoP cannot look up ${name}, so it may refuse the hosts that only a pattern in \`follow\` of ${following.id} allows`;
  return [...findings, warning(message, 'Name these hosts in `follow`, or give this machine a resolver.')];
}

/** The message of the error has what has failed, and after a colon what to do. */
export function proxyFailure(url: string, { message }: PresageError): Finding {
  const [what, ...remedy] = message.split(': ');
  return failure(
    `${url}: ${what}`,
    asSentence(remedy.join(': ') || 'check that server, and read the log of the proxy'),
  );
}

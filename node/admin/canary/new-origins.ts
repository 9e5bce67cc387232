import { once } from 'node:events';
import { connect } from 'node:net';
import { ORIGINS_MAX, type Preview } from '../../../protocol/admin/canary/reports.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { routesOf } from '../../../protocol/sites/origins.ts';
import { hostOf, type OutgoingProxy, ProxyError, portOf } from '../../platform/outgoing-proxy.ts';

/** Time that an origin has to accept a connection, real ms. */
const CONNECT_MS = 4_000;
const CONCURRENCY = 64;
/** Time within which connections begin, real ms. The reply must come before the operator's call ends. */
const BEGIN_MS = 18_000;

const originsIn = (sites: readonly Site[]): Set<string> =>
  new Set(sites.flatMap(routesOf).flatMap(({ origin }) => origin));

/**
 * Opens and closes a connection to each origin that only `after` has. Sends no request. Returns those that fail, first
 * those that leave a running site without any origin. One that was not tried in time fails too.
 */
export async function unreachableOrigins(
  before: readonly Site[],
  after: readonly Site[],
  proxy?: OutgoingProxy,
): Promise<Preview['unreachable']> {
  const known = originsIn(before);
  const ids = new Set(before.map(({ id }) => id));
  const running = after.filter(({ id }) => ids.has(id));
  const added = [...originsIn([...running, ...after])].filter((origin) => !known.has(origin));
  const deadline = performance.now() + BEGIN_MS;
  const reasons = new Map<string, string | undefined>();
  await forEachOf(added, CONCURRENCY, async (origin) => {
    reasons.set(
      origin,
      performance.now() < deadline
        ? await failureOf(origin, proxy)
        : 'not tried, because the others took too long',
    );
  });
  const fatal = running
    .flatMap(routesOf)
    .flatMap(({ origin }) => (origin.every((one) => reasons.get(one)) ? origin : []));
  return [...new Set([...fatal, ...added])]
    .map((origin) => ({ origin, reason: reasons.get(origin) ?? '' }))
    .filter(({ reason }) => reason)
    .slice(0, ORIGINS_MAX);
}

async function failureOf(origin: string, proxy: OutgoingProxy | undefined): Promise<string | undefined> {
  const signal = AbortSignal.timeout(CONNECT_MS);
  try {
    const url = new URL(origin);
    const [host, port] = [hostOf(url), portOf(url)];
    const socket = proxy?.covers(url)
      ? await proxy.tunnel(host, port, signal)
      : connect({ host, port, signal });
    if (socket.connecting) await once(socket, 'connect');
    socket.on('error', () => undefined).destroy();
    return undefined;
  } catch (error) {
    const reason =
      error instanceof ProxyError
        ? error.message.split(': ')[0]
        : ((error as NodeJS.ErrnoException).code ?? coded(error).message);
    return signal.aborted ? 'no reply' : reason;
  }
}

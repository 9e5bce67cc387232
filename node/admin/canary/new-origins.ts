import { once } from 'node:events';
import { connect } from 'node:net';
import { ORIGINS_MAX, type Preview } from '../../../protocol/admin/canary/reports.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { routesOf } from '../../../protocol/sites/origins.ts';

/** Time that an origin has to accept a connection, real ms. */
const CONNECT_MS = 4_000;

const originsIn = (sites: readonly Site[]): Set<string> =>
  new Set(sites.flatMap(routesOf).flatMap(({ origin }) => origin));

/** Opens and closes a connection to each origin that only `after` has. Sends no request. Returns those that fail. */
export async function unreachableOrigins(
  before: readonly Site[],
  after: readonly Site[],
): Promise<Preview['unreachable']> {
  const known = originsIn(before);
  const added = [...originsIn(after)].filter((origin) => !known.has(origin)).slice(0, ORIGINS_MAX);
  return (await Promise.all(added.map(failureOf))).flat();
}

async function failureOf(origin: string): Promise<Preview['unreachable']> {
  const signal = AbortSignal.timeout(CONNECT_MS);
  try {
    const { hostname, port, protocol } = new URL(origin);
    const host = hostname.replace(/^\[|\]$/g, '');
    const socket = connect({ host, port: Number(port || (protocol === 'https:' ? 443 : 80)), signal });
    await once(socket, 'connect');
    socket.on('error', () => undefined).destroy();
    return [];
  } catch (error) {
    const reason = (error as NodeJS.ErrnoException).code ?? coded(error).message;
    return [{ origin, reason: signal.aborted ? 'no reply' : reason }];
  }
}

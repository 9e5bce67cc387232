import { once } from 'node:events';
import { createServer } from 'node:net';
import { openApprovedToken } from '../../protocol/cluster/joining/approved-token.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import { endpointOf } from '../config/transfer.ts';
import { enroll } from '../p2p/joining/enrollment.ts';

/** Prepares a standalone PoP for a restart in the cluster that succeeds it, and returns the name of that. */
export async function becomeMember(
  text: string,
  config: Config,
  { self, membership }: Identity,
): Promise<string> {
  const token = openApprovedToken(text);
  if (membership)
    throw new PresageError('RPC_PARAMS', `the PoP is a member of ${membership.cluster.name} already`);
  if (token.own.pop !== self)
    throw new PresageError('JOIN_TOKEN', `the token is for ${token.own.name}, with another key`);
  // The PoP serves clients, so it must not stop unless it can start again.
  for (const address of config.p2p.listen) await checkFree(address);
  await enroll(token, config);
  return token.cluster.name;
}

async function checkFree(address: string): Promise<void> {
  const { host, port } = endpointOf(address);
  const server = createServer().listen({ host, port, ipv6Only: host === '::' });
  try {
    await once(server, 'listening');
    await once(server.close(), 'close');
  } catch (error) {
    // The default includes IPv6, which a machine need not have.
    if (host === '::' && (error as NodeJS.ErrnoException).code !== 'EADDRINUSE') return;
    throw new PresageError('CONFIG_INVALID', `p2p.listen = ${address}: ${coded(error).message}`, {
      remedy: 'Free that port, and repeat the command. The PoP keeps running alone.',
    });
  }
}

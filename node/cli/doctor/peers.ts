import { once } from 'node:events';
import { connect } from 'node:net';
import { networkInterfaces } from 'node:os';
import { FULL_MESH } from '../../../protocol/cluster/membership/topology.ts';
import { ERRORS } from '../../../protocol/core/errors.ts';
import type { Config } from '../../config/config.ts';
import { endpointOf } from '../../config/transfer.ts';
import { CANNOT_FOLLOW } from '../../p2p/network/incompatibility.ts';
import { checkBuffers, tcpBuffers } from './buffers.ts';
import type { DaemonReport } from './daemon.ts';
import { checkPopExpiry } from './documents.ts';
import {
  type Finding,
  failure,
  mapConcurrently,
  ok,
  PROBE_MS,
  reasonOf,
  skipped,
  warning,
} from './finding.ts';

const UNREACHABLE = 'Start that PoP, and open its p2p.listen port (TCP 7400) in all firewalls.';
/** Added waiting that clients notice, ms. */
const NOTICED_MS = 50;

/** Checks the peers of the daemon. Without any, checks whether the bootstrap addresses accept connections. */
export async function checkPeers(
  { p2p, capacity, mirror }: Config,
  daemon: DaemonReport | undefined,
): Promise<Finding[]> {
  if (!daemon || daemon.peers.length === 1)
    return mapConcurrently(p2p.bootstrap, (address) => probe(address, p2p.listen));
  const { peers, agreement, homeWaitMs } = daemon.status;
  const summary = `${peers.connected} of ${peers.known} connected`;
  const findings = [
    peers.connected > 0 ? ok(summary) : failure(summary, 'Check the network, and the log for ADMIT_ errors.'),
  ];
  if (agreement?.degraded)
    findings.push(
      failure(
        'the cluster makes no decisions',
        'Bring lost PoPs back; docs/guides/cluster.md shows how many are needed.',
      ),
    );
  if (homeWaitMs && homeWaitMs >= NOTICED_MS)
    findings.push(
      warning(
        `shield = "home" adds about ${homeWaitMs} ms to a miss`,
        'Sign the charter with shield = "auto", unless the origin must get as few requests as possible.',
      ),
    );
  for (const { name, state, incompatibility, transferProblem, certificateExpires } of daemon.peers.slice(1)) {
    // In a larger cluster, each PoP connects only to some of the others.
    if (state === 'lost' && daemon.peers.length <= FULL_MESH)
      findings.push(warning(`${name} is not connected`, UNREACHABLE));
    if (transferProblem)
      findings.push(
        warning(`transfers from ${name} fail: ${transferProblem}`, ERRORS.TRANSFER_UNREACHABLE[1]),
      );
    if (incompatibility)
      findings.push(
        failure(`${name} ${CANNOT_FOLLOW}, because ${incompatibility}`, ERRORS.PEER_INCOMPATIBLE[1]),
      );
    const expiry = certificateExpires === null ? undefined : checkPopExpiry(name, certificateExpires);
    if (expiry?.remedy) findings.push(expiry);
  }
  return [...findings, ...checkBuffers(daemon.peers, capacity.bandwidth ?? mirror.bandwidth, tcpBuffers())];
}

async function probe(address: string, listen: readonly string[]): Promise<Finding> {
  const { host, port } = endpointOf(address);
  const isLocal = Object.values(networkInterfaces()).some((list) =>
    list?.some((one) => one.address === host),
  );
  if (isLocal && listen.some((own) => endpointOf(own).port === port))
    return skipped(`${address} is this PoP`);
  const socket = connect({ host, port });
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_MS) });
    return ok(`${address} accepts connections`);
  } catch (error) {
    return warning(`${address}: ${reasonOf(error)}`, UNREACHABLE);
  } finally {
    socket.destroy();
  }
}

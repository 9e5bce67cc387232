import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import type { Libp2p } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { tls } from '@libp2p/tls';
import { createLibp2p } from 'libp2p';
import type { JoinCall, JoinRelay, JoinReply } from '../../../protocol/cluster/joining/relay.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { systemClock } from '../../platform/clock.ts';
import { callRelay, JOIN_CALL_MS, serveJoinCalls } from '../network/join-calls.ts';
import { guardedYamux } from '../network/muxer.ts';
import { libp2pKey } from '../network/node.ts';

/** Interval between calls while a command waits for the other side, ms. */
export const POLL_MS = 1000;
/** Maximum number of connections. Each carries one short call. */
const CONNECTIONS = 128;
/** The same for a node that only calls. The operator calls all PoPs at once. */
const OUTBOUND_CONNECTIONS = 4096;

export type RelayOutcome = JoinReply | ['unreachable', reason: string];

export interface RelayClient {
  /** Calls the relay at a multiaddr. Never throws. */
  call(address: string, call: JoinCall): Promise<RelayOutcome>;
  close(): Promise<void>;
}

/** Starts a libp2p node that authenticates with `key`, or with a temporary key. It opens no port. */
export async function createCallingNode(key?: KeyObject): Promise<Libp2p> {
  const node = await createNode([], OUTBOUND_CONNECTIONS, key);
  await node.start();
  return node;
}

/** Creates a client of relays; see `createCallingNode`. */
export async function openRelayClient(key?: KeyObject): Promise<RelayClient> {
  const node = await createCallingNode(key);
  return {
    call: (address, call) =>
      callRelay(node, address, call).catch((error): RelayOutcome => ['unreachable', coded(error).message]),
    close: async () => node.stop(),
  };
}

/** Serves a relay without a daemon, for the first PoPs of a cluster. Returns a function that stops it. */
export async function hostRelay(relay: JoinRelay, listen: readonly string[]): Promise<() => Promise<void>> {
  const node = await createNode(listen, CONNECTIONS);
  await serveJoinCalls(node, relay, { clock: systemClock });
  node.addEventListener('connection:open', ({ detail }) => {
    setTimeout(() => detail.abort(new PresageError('PEER_TIMEOUT')), JOIN_CALL_MS).unref();
  });
  // libp2p stores every peer that connects, which could fill the memory.
  node.addEventListener(
    'peer:disconnect',
    ({ detail }) => void node.peerStore.delete(detail).catch(() => undefined),
  );
  await node.start();
  return async () => node.stop();
}

function createNode(
  listen: readonly string[],
  maxConnections: number,
  key = generateKeyPairSync('ed25519').privateKey,
): Promise<Libp2p> {
  return createLibp2p({
    privateKey: libp2pKey(key),
    addresses: { listen: [...listen] },
    transports: [tcp()],
    connectionEncrypters: [tls()],
    streamMuxers: [guardedYamux({ maxInboundStreams: 2 })],
    connectionMonitor: { enabled: false },
    connectionManager: {
      maxConnections,
      maxDialQueueLength: maxConnections,
      maxIncomingPendingConnections: CONNECTIONS,
      inboundConnectionThreshold: CONNECTIONS,
    },
    start: false,
  });
}

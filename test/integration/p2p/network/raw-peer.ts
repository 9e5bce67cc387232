import type { KeyObject } from 'node:crypto';
import { gossipsub } from '@chainsafe/libp2p-gossipsub';
import { privateKeyFromRaw } from '@libp2p/crypto/keys';
import { identify } from '@libp2p/identify';
import type { Connection, Stream } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { tls } from '@libp2p/tls';
import { yamux } from '@libp2p/yamux';
import { multiaddr } from '@multiformats/multiaddr';
import { createLibp2p } from 'libp2p';
import { ADMIT_PROTOCOL } from '../../../../protocol/cluster/membership/admission.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';
import { newKey } from './cluster.ts';

const libp2pKey = (key: KeyObject) => {
  const { d, x } = key.export({ format: 'jwk' });
  return privateKeyFromRaw(
    Buffer.concat([Buffer.from(d ?? '', 'base64url'), Buffer.from(x ?? '', 'base64url')]),
  );
};

/** Starts a plain libp2p node with identify and gossipsub, as an attacker could. */
export async function startRawPeer(options: { key?: KeyObject } = {}) {
  return createLibp2p({
    privateKey: libp2pKey(options.key ?? newKey()),
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [tls()],
    streamMuxers: [yamux()],
    services: {
      identify: identify(),
      pubsub: gossipsub({ allowPublishToZeroTopicPeers: true, scoreParams: { IPColocationFactorWeight: 0 } }),
    },
  });
}
export type RawPeer = Awaited<ReturnType<typeof startRawPeer>>;

export const dial = (rawPeer: RawPeer, address: string): Promise<Connection> =>
  rawPeer.dial(multiaddr(address));

/** Opens the admission stream and collects the received data. */
export async function openAdmission(connection: Connection): Promise<{ stream: Stream; received: Buffer[] }> {
  const stream = await connection.newStream(ADMIT_PROTOCOL);
  const received: Buffer[] = [];
  stream.addEventListener('message', (event) => received.push(Buffer.from(event.data.subarray())));
  return { stream, received };
}

/** A frame of the admission protocol. */
export function admissionFrame(...fields: unknown[]): Buffer {
  const payload = encode(fields);
  const frame = Buffer.alloc(2 + payload.length);
  frame.writeUInt16BE(payload.length);
  frame.set(payload, 2);
  return frame;
}

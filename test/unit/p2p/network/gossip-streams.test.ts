import { gossipsub } from '@chainsafe/libp2p-gossipsub';
import { generateKeyPair } from '@libp2p/crypto/keys';
import { identify } from '@libp2p/identify';
import type { Connection, PeerId } from '@libp2p/interface';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { multiaddr } from '@multiformats/multiaddr';
import { createLibp2p } from 'libp2p';
import { afterEach, describe, expect, it } from 'vitest';
import { openConcurrently } from '../../../../node/p2p/network/gossip-streams.ts';

const closing: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0)) await close();
});

/** Starts gossipsub. `asked` lists its attempts to open a stream, which stay pending until the test fails them. */
async function gossiping() {
  const node = await createLibp2p({ services: { identify: identify(), pubsub: gossipsub() } });
  closing.push(async () => node.stop());
  const pubsub = node.services.pubsub as typeof node.services.pubsub & {
    onPeerConnected(peer: PeerId, connection: Connection): void;
  };
  openConcurrently(pubsub);
  const asked: { id: string; fail: () => void }[] = [];
  const connect = (peer: PeerId, id: string) =>
    pubsub.onPeerConnected(peer, {
      status: 'open',
      direction: 'outbound',
      remoteAddr: multiaddr('/ip4/192.0.2.1/tcp/1'),
      newStream: () => new Promise((_, reject) => asked.push({ id, fail: () => reject(new Error('reset')) })),
    } as unknown as Connection);
  return { asked, connect };
}
const newPeer = async () => peerIdFromPrivateKey(await generateKeyPair('Ed25519'));
const turn = () => new Promise((resolve) => setImmediate(resolve));

describe('openConcurrently', () => {
  it('opens streams to other peers while one is unresponsive', async () => {
    const { asked, connect } = await gossiping();
    for (const id of ['silent', 'near', 'far']) connect(await newPeer(), id);
    await turn();
    expect(asked.map(({ id }) => id)).toEqual(['silent', 'near', 'far']);
  });

  it('opens streams to the same peer sequentially', async () => {
    const { asked, connect } = await gossiping();
    const peer = await newPeer();
    connect(peer, 'first');
    connect(peer, 'second');
    await turn();
    expect(asked.map(({ id }) => id)).toEqual(['first']);
    asked[0]!.fail();
    await turn();
    expect(asked.map(({ id }) => id)).toEqual(['first', 'second']);
  });
});

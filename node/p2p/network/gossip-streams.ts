import type { Connection, PeerId } from '@libp2p/interface';

/** Private method that gossipsub 17 calls to open its stream to a peer. */
export interface StreamOpener {
  createOutboundStream(peerId: PeerId, connection: Connection): Promise<void>;
}

/**
 * Makes gossipsub open its streams to different peers concurrently. By default it opens them one by one, and waits ten
 * seconds for each unresponsive peer. In a large cluster, `Mesh` would then replace the last connections for lack of
 * gossip. Streams to the same peer stay sequential, because gossipsub opens the second only if the first has failed.
 */
export function openConcurrently(pubsub: StreamOpener): void {
  const open = pubsub.createOutboundStream.bind(pubsub);
  const opening = new Map<string, Promise<void>>();
  pubsub.createOutboundStream = async (peerId, connection) => {
    const peer = peerId.toString();
    const opened = (opening.get(peer) ?? Promise.resolve())
      .then(() => open(peerId, connection))
      .finally(() => {
        if (opening.get(peer) === opened) opening.delete(peer);
      });
    opening.set(peer, opened);
  };
}

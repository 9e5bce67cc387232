import { beforeEach, describe, expect, it } from 'vitest';
import { ReplicaRequests } from '../../../node/p2p/replication/replica-requests.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { typedStreams } from '../../../protocol/core/ports/streams.ts';
import {
  type OfferedReplica,
  REPLICA_OFFER,
  REPLICA_PROTOCOL,
  type ReplicaReply,
} from '../../../protocol/replication/messages.ts';
import { replica } from '../../fuzz/targets/wire.ts';
import { SIGNATURE } from '../../support/signatures.ts';
import { StepClock, settled } from '../../support/step-clock.ts';
import { popOf } from '../purge/invalidation/pops.ts';

const PEER = popOf(1);
const keyOf = (number: number) => number.toString(16).padStart(32, '0') as Key16;
const request = (number: number) => ({ key16: keyOf(number), variant: undefined });

let calls: { readonly keys: readonly Key16[]; readonly reply: (replies: readonly ReplicaReply[]) => void }[];
let requests: ReplicaRequests;
beforeEach(() => {
  calls = [];
  const streams = typedStreams({
    call: (_pop, _protocol, bytes) =>
      new Promise((resolve) => {
        const keys = REPLICA_PROTOCOL.request.decode(bytes).map(({ key16 }) => key16);
        calls.push({ keys, reply: (replies) => resolve(REPLICA_PROTOCOL.reply.encode(replies)) });
      }),
    handle: () => undefined,
  });
  requests = new ReplicaRequests(streams, new StepClock(), 3_000, () => undefined);
});

const offerOf = (key: Key16): Uint8Array =>
  REPLICA_OFFER.encode({
    sentAt: 1,
    replica: { ...replica, tags: [key] },
    chunks: [replica.content],
    body: 'x',
    signature: SIGNATURE,
    receivers: [],
  });
const tagOf = (offered: OfferedReplica | undefined) => offered?.replica.tags[0];

describe('ReplicaRequests', () => {
  it('batches requests beyond four calls, and resends those that a full reply omits', async () => {
    const all = Promise.all(
      Array.from({ length: 20 }, (_, number) => requests.send(PEER, request(number)).then(tagOf)),
    );
    for (let answered = 0; answered < 20;) {
      await settled();
      const { keys, reply } = calls.shift()!;
      const first = keys.slice(0, 5);
      reply(first.map(offerOf));
      answered += first.length;
      expect(calls.length).toBeLessThan(4);
    }
    expect(await all).toEqual(Array.from({ length: 20 }, (_, number) => keyOf(number)));
  });

  it('settles each request of a batch independently', async () => {
    const controller = new AbortController();
    // Occupy all four calls, so that the next requests are batched.
    const busy = [10, 11, 12, 13].map((number) => requests.send(PEER, request(number)));
    const outcomes = Promise.allSettled([
      requests.send(PEER, request(0)),
      requests.send(PEER, request(1)),
      requests.send(PEER, request(2)),
      requests.send(PEER, request(3), controller.signal),
      requests.send(PEER, request(4)).then(tagOf),
    ]);
    controller.abort();
    await settled();
    calls.shift()?.reply([offerOf(keyOf(10))]);
    await settled();
    const none = REPLICA_OFFER.encode(undefined);
    calls.pop()?.reply([none, 'CONTENT_FORBIDDEN', 'NONSENSE', offerOf(keyOf(3)), offerOf(keyOf(4))]);
    for (const { reply } of calls.splice(0)) reply([none]);
    await Promise.all(busy);
    const refusal = (code: string) => ({
      status: 'rejected',
      reason: new PresageError('PEER_REFUSED', `the peer refused: ${code}`, { code }),
    });
    expect(await outcomes).toEqual([
      { status: 'fulfilled', value: undefined },
      refusal('CONTENT_FORBIDDEN'),
      refusal('WIRE_SCHEMA'),
      { status: 'rejected', reason: new PresageError('CANCELLED') },
      { status: 'fulfilled', value: keyOf(4) },
    ]);
  });

  it('fails requests after an empty reply, but still sends later ones', async () => {
    const outcomes = Promise.allSettled([0, 1, 2].map((number) => requests.send(PEER, request(number))));
    await settled();
    for (const { reply } of calls.splice(0)) reply([]);
    expect((await outcomes).map(({ status }) => status)).toEqual(['rejected', 'rejected', 'rejected']);
    const later = requests.send(PEER, request(3)).then(tagOf);
    await settled();
    calls.shift()?.reply([offerOf(keyOf(3))]);
    expect(await later).toBe(keyOf(3));
  });
});

import type { Stream } from '@libp2p/interface';
import { describe, expect, it } from 'vitest';
import { CallSlots } from '../../../../node/p2p/network/call-slots.ts';
import { CALL, CANCEL, HEADER_BYTES } from '../../../../node/p2p/network/frames.ts';
import { type StreamServerDeps, serveStream } from '../../../../node/p2p/network/stream-server.ts';
import { CONSENSUS_PROTOCOL } from '../../../../protocol/consensus/agreement/messages.ts';
import { settled } from '../../../support/step-clock.ts';
import { popOf } from '../../purge/invalidation/pops.ts';

const [PEER, OTHER] = [popOf(1), popOf(2)];
const ignore = () => undefined;
const never = () => new Promise<Uint8Array>(ignore);

/** Serves a stream whose peer reads no reply. */
function served(slots: CallSlots, answer: StreamServerDeps['answer']) {
  const stream = Object.assign(new EventTarget(), {
    status: 'open',
    writeStatus: 'writable',
    writableNeedsDrain: true,
    resume: ignore,
  });
  serveStream(stream as typeof stream & Stream, CONSENSUS_PROTOCOL, {
    slots: slots.open(PEER),
    answer,
    received: ignore,
    answered: ignore,
    violation: ignore,
  });
  return {
    header(call: number, kind = CALL, bytes = 0) {
      const data = Buffer.alloc(HEADER_BYTES, kind);
      data.writeUInt32BE(bytes, 0);
      data.writeUInt32BE(call, 4);
      stream.dispatchEvent(Object.assign(new Event('message'), { data }));
    },
    close() {
      stream.writeStatus = 'closed';
      stream.dispatchEvent(new Event('close'));
    },
  };
}

describe('serveStream', () => {
  it.each([
    ['an unsent reply', async () => Uint8Array.of(1), 0],
    ['a handler that never returns', never, 0],
    ['an incomplete request', never, 100],
  ])('releases the slot of %s when the stream closes', async (_name, answer, bytes) => {
    const slots = new CallSlots(CONSENSUS_PROTOCOL);
    const stream = served(slots, answer);
    stream.header(1, CALL, bytes);
    await settled();
    expect(slots.usedBy(PEER)).toBe(1);
    stream.close();
    await settled();
    expect(slots.usedBy(PEER)).toBe(0);
  });

  it('aborts a handler when its call is cancelled or the stream closes', () => {
    const signals: AbortSignal[] = [];
    const stream = served(new CallSlots(CONSENSUS_PROTOCOL), (_request, signal) => {
      signals.push(signal);
      return never();
    });
    for (const call of [1, 2]) stream.header(call);
    stream.header(1, CANCEL);
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, false]);
    stream.close();
    expect(signals[1]?.aborted).toBe(true);
  });

  it('limits the bytes of the requests that one peer has started', () => {
    const slots = new CallSlots(CONSENSUS_PROTOCOL);
    for (let stream = 0; stream < 5; stream += 1) served(slots, never).header(1, CALL, 16 << 20);
    expect(slots.usedBy(PEER)).toBe(2);
  });
});

describe('CallSlots', () => {
  it('leaves slots for other peers, however many streams one peer opens', () => {
    const slots = new CallSlots({ concurrency: 4 });
    for (let stream = 0; stream < 100; stream += 1) slots.open(PEER).take(0);
    expect(slots.usedBy(PEER)).toBe(8);
    expect(slots.open(OTHER).take(0)).toBeDefined();
  });

  it('limits the handlers that a peer leaves running by closing its streams', () => {
    const slots = new CallSlots({ concurrency: 4 });
    const abandoned = Array.from({ length: 100 }, () => slots.open(PEER)).flatMap((stream) => {
      const end = stream.take(0);
      stream.close();
      return end ?? [];
    });
    expect(abandoned).toHaveLength(32);
    expect(slots.open(OTHER).take(0)).toBeDefined();
    for (const end of abandoned) end();
    expect(slots.open(PEER).take(0)).toBeDefined();
  });
});

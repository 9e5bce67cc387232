import { randomBytes } from 'node:crypto';
import { Writable } from 'node:stream';
import type { MessageStream, Stream, StreamMuxer } from '@libp2p/interface';
import { describe, expect, it } from 'vitest';
import { guardedYamux } from '../../../../node/p2p/network/muxer.ts';
import { until } from './cluster.ts';

const quiet = Object.assign(() => undefined, {
  trace: () => undefined,
  error: () => undefined,
  enabled: false,
  newScope: () => quiet,
}) as unknown as MessageStream['log'];

/** One end of an in-memory connection. Data arrives in a later turn of the event loop. */
class End extends EventTarget {
  readonly direction: 'inbound' | 'outbound';
  readonly log = quiet;
  readonly status = 'open';
  other: End | undefined;
  readonly sent: Uint8Array[] = [];
  readonly unread: Uint8Array[] = [];

  constructor(direction: 'inbound' | 'outbound') {
    super();
    this.direction = direction;
  }

  readonly socket = new Writable({
    writev: (chunks, done) => {
      const data = Buffer.concat(chunks.map(({ chunk }) => chunk));
      this.sent.push(data);
      setImmediate(() => this.other?.receive(data));
      done();
    },
  }).on('drain', () => this.dispatchEvent(new Event('drain')));

  /** Reports each record on its own, as TLS does. */
  receive(data: Uint8Array): void {
    for (let at = 0; at < data.length; at += 16_384) {
      this.unread.push(data.subarray(at, at + 16_384));
      this.dispatchReadBuffer();
    }
  }

  dispatchReadBuffer(): void {
    this.dispatchEvent(Object.assign(new Event('message'), { data: Buffer.concat(this.unread.splice(0)) }));
  }

  abort(): void {
    this.dispatchEvent(new Event('close'));
  }
}

/** Connects two muxers. `opened` lists the streams that the remote one has accepted. */
function joined() {
  const [near, far] = [new End('outbound'), new End('inbound')];
  near.other = far;
  far.other = near;
  const muxerOf = (end: End): StreamMuxer =>
    guardedYamux({ enableKeepAlive: false })().createStreamMuxer(end as unknown as MessageStream);
  const [muxer, remote] = [muxerOf(near), muxerOf(far)];
  const opened: Stream[] = [];
  const received: Uint8Array[] = [];
  remote.addEventListener('stream', ({ detail }) => {
    opened.push(detail);
    detail.addEventListener('message', ({ data }) => {
      received.push(data.slice());
    });
  });
  return { muxer, near, far, opened, bytes: () => Buffer.concat(received) };
}

/** Counts the yamux frames of one type that `end` has sent: 0 for data, 1 for window updates. */
function frames(end: End, type: number): number {
  const all = Buffer.concat(end.sent);
  let count = 0;
  for (let at = 0; at < all.length;) {
    if (all[at + 1] === type) count += 1;
    at += 12 + (all[at + 1] === 0 ? all.readUInt32BE(at + 8) : 0);
  }
  return count;
}

describe('guardedYamux', () => {
  it('passes on the frames that arrive in the turn in which the connection closes', async () => {
    const { muxer, near, far, bytes } = joined();
    const stream = await muxer.createStream();
    stream.send(Buffer.from('first'));
    await until('the stream is open', () => bytes().length > 0);
    near.other = undefined;
    const before = near.sent.length;
    stream.send(Buffer.from(', last'));
    await until('the frame is sent', () => near.sent.length > before);
    far.receive(Buffer.concat(near.sent.slice(before)));
    far.abort();
    expect(String(bytes())).toBe('first, last');
  });

  it('decodes the records of one event loop turn together', async () => {
    const { muxer, near, far, bytes } = joined();
    let events = 0;
    far.addEventListener('message', () => events++);
    const body = randomBytes(200_000);
    (await muxer.createStream()).send(body);
    await until('all data has arrived', () => bytes().length === body.length);
    expect(bytes().equals(body)).toBe(true);
    expect(events).toBeLessThanOrEqual(near.sent.length);
  });

  it('batches the frames of one event loop turn', async () => {
    const { muxer, near, bytes } = joined();
    const stream = await muxer.createStream();
    await until('the stream is open', () => near.sent.length > 0);
    const before = near.sent.length;
    const pieces = Array.from({ length: 50 }, () => randomBytes(100));
    for (const piece of pieces) stream.send(piece);
    await until('all data has arrived', () => bytes().length === 5_000);
    expect(bytes().equals(Buffer.concat(pieces))).toBe(true);
    expect(near.sent.length - before).toBe(1);
    expect(frames(near, 0)).toBe(50);
  });

  it('batches window updates without stalling large transfers', async () => {
    const { muxer, near, far, bytes } = joined();
    const stream = await muxer.createStream();
    await until('the stream is open', () => near.sent.length > 0);
    const small = Array.from({ length: 200 }, () => randomBytes(100));
    for (const piece of small) {
      stream.send(piece);
      await new Promise((resolve) => setImmediate(resolve));
    }
    await until('all data has arrived', () => bytes().length === 20_000);
    // One window update acknowledges the new stream.
    expect(frames(far, 1)).toBeLessThanOrEqual(1);

    const large = randomBytes(3_000_000);
    for (let at = 0; at < large.length; at += 100_000) {
      if (!stream.send(large.subarray(at, at + 100_000))) await stream.onDrain();
    }
    await until('all data has arrived', () => bytes().length === 3_020_000);
    expect(bytes().subarray(20_000).equals(large)).toBe(true);
  });

  it('flushes the last batch before it closes', async () => {
    const { muxer, near, bytes } = joined();
    const stream = await muxer.createStream();
    await until('the stream is open', () => near.sent.length > 0);
    stream.send(randomBytes(100));
    const before = frames(near, 0);
    await muxer.close();
    expect(frames(near, 0)).toBe(before + 1);
    await until('all data has arrived', () => bytes().length === 100);
  });
});

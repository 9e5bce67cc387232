import type { Stream } from '@libp2p/interface';
import { describe, expect, it } from 'vitest';
import { HEADER_BYTES } from '../../../node/network/frames.ts';
import { serveStream } from '../../../node/network/stream-server.ts';
import { RAW_PROTOCOLS } from '../../raw-messages.ts';
import { settled } from '../../step-clock.ts';

describe('serveStream', () => {
  it('releases the call slots of unsent replies when the stream closes', async () => {
    const ignore = () => undefined;
    const stream = Object.assign(new EventTarget(), {
      writeStatus: 'writable',
      writableNeedsDrain: true,
      resume: ignore,
    });
    let reserved = 0;
    serveStream(stream as typeof stream & Stream, RAW_PROTOCOLS.charter, {
      enter: () => {
        reserved += 1;
        return () => void reserved--;
      },
      answer: async () => Uint8Array.of(1),
      received: ignore,
      answered: ignore,
      violation: ignore,
    });
    for (const call of [1, 2]) {
      const data = Buffer.alloc(HEADER_BYTES);
      data.writeUInt32BE(call, 4);
      stream.dispatchEvent(Object.assign(new Event('message'), { data }));
    }
    await settled();
    expect(reserved).toBe(2);
    stream.writeStatus = 'closed';
    stream.dispatchEvent(new Event('close'));
    await settled();
    expect(reserved).toBe(0);
  });
});

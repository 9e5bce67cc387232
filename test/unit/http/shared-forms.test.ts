import { buffer } from 'node:stream/consumers';
import { describe, expect, it } from 'vitest';
import { bodyInMemory } from '../../../node/http/cache/reply.ts';
import { Encodings } from '../../../node/http/delivery/encodings.ts';
import { formsMemory, SharedForms } from '../../../node/http/delivery/shared-forms.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics } from '../../support/step-clock.ts';

const bodyOf = (id: number): Uint8Array => new Uint8Array(1 + ((id * 7_919) % 3_000)).fill(id);

describe('SharedForms', () => {
  it('finds the newest bodies of another thread, and never a wrong one', () => {
    const memory = formsMemory(64 * 1024);
    const [writer, reader] = [new SharedForms(memory), new SharedForms(memory)];
    // Positions start again at 0 during the test.
    memory.next[0] = 2 ** 32 - 5_000;
    const ids = Array.from({ length: 500 }, (_, id) => id);
    const keyOf = (id: number): string => String(id).padStart(3, '0');
    for (const id of ids) writer.add(keyOf(id), bodyOf(id));
    const found = ids.filter((id) => reader.get(keyOf(id)));
    expect(found.slice(-20)).toEqual(ids.slice(-20));
    for (const id of found) expect(reader.get(keyOf(id))).toEqual(bodyOf(id));
  });

  it('returns no body that was partly overwritten, or too large', () => {
    const memory = formsMemory(64 * 1024);
    const forms = new SharedForms(memory);
    forms.add('small', bodyOf(1));
    forms.add('large', new Uint8Array(9 * 1024));
    new Uint8Array(memory.bytes)[100] = 0;
    expect([forms.get('small'), forms.get('large')]).toEqual([undefined, undefined]);
  });

  it('lets threads compress a body only once', async () => {
    const memory = formsMemory(64 * 1024);
    const [first, second] = [1, 2].map(() =>
      Object.assign(new Encodings({ ...ampleMachine(), metrics: new CountingMetrics() }), {
        shared: new SharedForms(memory),
      }),
    );
    const text = Buffer.alloc(10_000, 'text ');
    const replica = { content: chunkHashOf(text), size: text.length, headers: [] } as never;
    const original = { body: bodyInMemory(text), coding: 'identity', stored: { replica } as never };
    const body = await buffer(bytesOf(first!.bodyOf(original, 'br')!.read()));
    expect(second!.get(replica, 'br')).toEqual(new Uint8Array(body));
    expect(second!.get(replica, 'gzip')).toBeUndefined();
  });
});

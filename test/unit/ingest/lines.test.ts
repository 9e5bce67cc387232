import { expect, it } from 'vitest';
import { linesOf } from '../../../node/ingest/logs/lines.ts';
import { peek } from '../../../node/platform/peek.ts';

async function* byteByByte(text: string) {
  for (const byte of Buffer.from(text)) yield Uint8Array.of(byte);
}

it('does not copy the start of a stream again for each piece', async () => {
  const buffers = new Set();
  const { head } = await peek(byteByByte('x'.repeat(20_000)), ({ buffer }) => {
    buffers.add(buffer);
    return false;
  });
  expect(head.toString()).toBe('x'.repeat(20_000));
  expect(buffers.size).toBeLessThan(20);
});

it.each(['\n', '\r\n'])('finds the line end %j across pieces', async (end) => {
  const lines = [];
  for await (const batch of linesOf(byteByByte(`first${end}second${end}`), 'raw')) lines.push(...batch);
  expect(lines).toEqual(['first', 'second']);
});

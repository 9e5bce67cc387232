import { afterAll, expect, it, vi } from 'vitest';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { CONNECTIONS, ExtentRig } from './extent-rig.ts';

vi.mock('../../../node/platform/libc.ts', () => ({ libcFunction: async () => undefined }));

const rig = await ExtentRig.start(0);
afterAll(() => rig.close());

it.each(CONNECTIONS)(
  'serves large files over %s without the C library, from memory once they are popular',
  async (connection) => {
    const file = await rig.stored(connection, CHUNK_BYTES + 70_000);
    const part = await rig.get(connection, file, { range: 'bytes=7-' });
    expect(part.equals(file.body.subarray(7))).toBe(true);
    for (let count = 0; count < 3; count++)
      expect((await rig.get(connection, file)).equals(file.body)).toBe(true);
    expect(rig.under.blobs.peek(rig.hashOf(file))).toBeDefined();
  },
);

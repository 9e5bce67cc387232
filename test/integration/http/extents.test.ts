import { chmodSync, readdirSync, readlinkSync, truncateSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { Extent } from '../../../protocol/core/ports/extents.ts';
import { CONNECTIONS, ExtentRig, type File } from './extent-rig.ts';

const SMALL = 300_000;
const MEDIUM = CHUNK_BYTES + 70_000;
/** More than the buffers of a connection take. */
const LARGE = 7 * CHUNK_BYTES;

function openFiles(): string[] {
  return readdirSync('/proc/self/fd').flatMap((fd) => {
    try {
      return [readlinkSync(`/proc/self/fd/${fd}`)];
    } catch {
      return [];
    }
  });
}

describe.runIf(process.platform === 'linux').each([0, 1])('extents with %i HTTP threads', (threads) => {
  let rig: ExtentRig;
  beforeAll(async () => {
    rig = await ExtentRig.start(threads);
  });
  afterAll(() => rig.close());

  async function kindsOf(file: File): Promise<boolean[]> {
    const areExtents = [];
    for await (const piece of rig.under.blobs.pieces(rig.hashOf(file)))
      areExtents.push(piece instanceof Extent);
    return areExtents;
  }

  describe.each(threads ? CONNECTIONS.filter((name) => name !== 'TLS') : CONNECTIONS)(
    'over %s',
    (connection) => {
      it('sends whole bodies and ranges', async () => {
        for (const size of [SMALL, MEDIUM]) {
          const file = await rig.stored(connection, size);
          expect(await kindsOf(file)).not.toContain(false);
          expect((await rig.get(connection, file)).equals(file.body)).toBe(true);
          const part = await rig.get(connection, file, { range: `bytes=7-${size - 9}` });
          expect(part.equals(file.body.subarray(7, size - 8))).toBe(true);
          const parts = await rig.get(connection, file, { range: 'bytes=10-99,-5000' });
          expect(parts.includes(file.body.subarray(10, 100))).toBe(true);
          expect(parts.includes(file.body.subarray(-5000))).toBe(true);
        }
      });

      it('keeps the bodies of concurrent fast clients apart', async () => {
        const files = [await rig.stored(connection, LARGE), await rig.stored(connection, LARGE)];
        const isRight = async (file: File) => (await rig.get(connection, file)).equals(file.body);
        expect(await Promise.all(files.map(isRight))).toEqual([true, true]);
      });

      it.each(['damaged', 'truncated'])(
        'fetches a file again that is %s after it was served',
        async (how) => {
          const file = await rig.stored(connection, SMALL);
          await rig.get(connection, file);
          if (how === 'damaged') rig.damage(file);
          else truncateSync(rig.pathOf(file), SMALL / 2);
          expect((await rig.get(connection, file)).equals(file.body)).toBe(true);
        },
      );

      it('completes a download whose file leaves the page cache and the store, and cuts one whose file is damaged', async () => {
        const file = await rig.stored(connection, LARGE);
        const path = rig.pathOf(file);
        const [abandoned, paused] = [await rig.open(connection, file), await rig.open(connection, file)];
        abandoned.destroy();
        rig.cool(file);
        await rig.under.blobs.delete(rig.hashOf(file));
        expect(Buffer.concat(await paused.toArray()).equals(file.body)).toBe(true);
        await expect.poll(openFiles).not.toContain(`${path} (deleted)`);

        await rig.under.blobs.put(file.body);
        const response = await rig.open(connection, file);
        rig.damage(file);
        await expect(response.toArray()).rejects.toThrow();
      });
    },
  );

  it('completes a download whose file gets another mode', async () => {
    const file = await rig.stored(CONNECTIONS[0], LARGE);
    const paused = await rig.open(CONNECTIONS[0], file);
    chmodSync(rig.pathOf(file), 0o640);
    expect(Buffer.concat(await paused.toArray()).equals(file.body)).toBe(true);
  });

  it.runIf(threads === 0)('verifies a file again after it has left the page cache', async () => {
    const file = await rig.stored('TLS', SMALL);
    // A file system in memory keeps its pages.
    if (!rig.cool(file)) return;
    expect(await kindsOf(file)).not.toContain(true);
  });
});

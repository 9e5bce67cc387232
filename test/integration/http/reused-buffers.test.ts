import { randomBytes } from 'node:crypto';
import { request } from 'undici';
import { afterEach, expect, it, onTestFinished, vi } from 'vitest';
import { HashThreads } from '../../../node/storage/blobs/hashing/thread.ts';
import { DiskSpace } from '../../../node/storage/disks/space.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { elapse } from '../../support/real-time.ts';

// A buffer that returns to its pool too early would be stored with a matching hash. Here, each is overwritten on its return.
const poisoned = vi.hoisted(() => ({ buffers: 0 }));
vi.mock('../../../node/platform/piece-pool.ts', async (original) => {
  const pool = await original<typeof import('../../../node/platform/piece-pool.ts')>();
  const recycle = (piece: Uint8Array) => {
    pool.recycle(piece);
    const buffer = piece.length > 0 && pool.takeIdle(piece.buffer.byteLength);
    if (!buffer) return;
    poisoned.buffers += 1;
    pool.recycle(pool.adopt(buffer, buffer.byteLength).fill(0xaa));
  };
  return { ...pool, recycle };
});

const NOISE = randomBytes(11 * MIB);
/** A download, a video, a segment, and a file of one chunk. */
const FILES = [
  { path: '/a.zip', body: NOISE.subarray(1, 10 * MIB + 7) },
  { path: '/b.mp4', body: NOISE.subarray(2, 5 * MIB), range: 'bytes=0-' },
  { path: '/c.ts', body: NOISE.subarray(3, 1.5 * MIB) },
  { path: '/d.jpg', body: NOISE.subarray(4, 0.7 * MIB) },
];

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting> = {}): Promise<void> {
  origin = new FileOrigin();
  origin.isStreaming = true;
  for (const { path, body } of FILES) origin.put(path, body);
  under = await startEdge({
    origin: await origin.listen(),
    ...setting,
  });
  poisoned.buffers = 0;
}
afterEach(async () => {
  await under.close();
  origin.close();
});

/** Reads each file with a fast client and a slow one, and calls `midway` in the middle of the first. */
async function expectAll(midway?: () => void): Promise<void> {
  const read = async ({ path, body, range }: (typeof FILES)[number], isSlow: boolean) => {
    let at = 0;
    for await (const piece of (await request(under.url + path, { headers: range ? { range } : {} })).body) {
      expect(body.subarray(at, at + piece.length).equals(piece), `${path} at ${at}`).toBe(true);
      const isNewMib = Math.floor((at + piece.length) / MIB) > Math.floor(at / MIB);
      at += piece.length;
      if (isNewMib && at > 2 * MIB && at < 4 * MIB) midway?.();
      if (isNewMib && isSlow) await elapse(20, 'slowness');
    }
    expect(at).toBe(body.length);
  };
  await Promise.all(FILES.flatMap((file) => [read(file, false), read(file, true)]));
}

const stored = () => [...under.index.replicas.values()].flat();
const storedBytes = () => stored().reduce((sum, { size }) => sum + size, 0);
const ALL_BYTES = FILES.reduce((sum, { body }) => sum + body.length, 0);

async function expectHits(): Promise<void> {
  await expect.poll(storedBytes).toBeGreaterThanOrEqual(ALL_BYTES);
  const requests = origin.requests.length;
  await expectAll();
  expect(origin.requests).toHaveLength(requests);
}

it('Concurrent misses are served and stored with their own bytes', async () => {
  await begin();
  await expectAll();
  await expectHits();
  expect(poisoned.buffers).toBeGreaterThan(10);
});

it('Clients that read from memory, because the disk is late, get their own bytes', async () => {
  await begin();
  const { reserve } = DiskSpace.prototype;
  let calls = 0;
  const spy = vi.spyOn(DiskSpace.prototype, 'reserve').mockImplementation(async function (
    this: DiskSpace,
    bytes,
  ) {
    if (++calls % 8 === 0) await elapse(300, 'slowness');
    return reserve.call(this, bytes);
  });
  onTestFinished(() => spy.mockRestore());
  await expectAll();
  await expectHits();
});

it('A store that becomes full costs no client a byte', async () => {
  await begin({ blobs: { budgetBytes: 4 * MIB } });
  await expectAll();
  await expectAll();
});

it('A purge in the middle of the files costs no client a byte', async () => {
  await begin();
  await expectAll(() => {
    for (const { key16 } of stored()) under.index.purge(key16);
  });
  await expectAll();
});

it('A hashing thread that dies with the buffers of a file costs no client a byte', async () => {
  await begin();
  const { hasher } = HashThreads.prototype;
  const spy = vi.spyOn(HashThreads.prototype, 'hasher').mockImplementation(function (this: HashThreads) {
    const real = hasher.call(this);
    let calls = 0;
    const die = () => Promise.reject(new PresageError('WORKER_FAILED'));
    return {
      ...real,
      add: (pieces) => (++calls === 2 ? die() : real.add(pieces)),
      take: (pieces) => (++calls === 2 ? Promise.resolve(real.take(pieces)).then(die) : real.take(pieces)),
    };
  });
  await expectAll().finally(() => spy.mockRestore());
  expect(stored().map(({ size }) => size)).not.toContain(FILES[0]?.body.length);
  await expectAll();
});

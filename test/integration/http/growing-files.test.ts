import { randomBytes } from 'node:crypto';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { type EdgeSetting, type EdgeUnderTest, realClock, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';

const FILE = randomBytes(3 * MIB);

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting> = {}): Promise<void> {
  origin = new FileOrigin();
  under = await startEdge({ origin: await origin.listen(), ...setting });
}
afterEach(async () => {
  await under.close();
  origin.close();
});

const growTo = (size: number) => origin.put('/log', FILE.subarray(0, size));

async function get(range?: string) {
  const { statusCode, body } = await request(`${under.url}/log`, {
    headers: range ? { range: `bytes=${range}` } : {},
  });
  return { status: statusCode, body: Buffer.from(await body.bytes()) };
}

async function expectRange(start: number, end: number, range = `${start}-${end - 1}`): Promise<void> {
  const { status, body } = await get(range);
  expect([status, body.length, body.equals(FILE.subarray(start, end))]).toEqual([206, end - start, true]);
}

async function store(size: number): Promise<void> {
  growTo(size);
  await get();
  await expect.poll(() => under.index.replicas.size).toBe(1);
}

describe('A file that grows', () => {
  const modified = { etag: undefined, 'last-modified': new Date(Date.now() + 3_600_000).toUTCString() };

  it.each([
    ['small', 1_000, {}],
    ['sliced', 400_000, {}],
    ['without a strong validator', 400_000, modified],
  ])('is followed by a crowd if it is %s', async (_, step, fields) => {
    await begin();
    origin.fields = fields;
    for (let size = step; size <= 6 * step; size += step) {
      growTo(size);
      await Promise.all([1, 2, 3].map(() => expectRange(size - step, size)));
    }
  });

  it.each([
    [1_000, '1000-', 1_000],
    [1_000, '999-', 999],
    [1_000, '500-5000', 500],
    [0, '0-', 0],
  ])('of %i bytes is revalidated for the range %s', async (size, range, start) => {
    await begin();
    await store(size);
    growTo(2_000);
    await expectRange(start, 2_000, range);
  });

  it('is revalidated for any range to its end, once it has grown', async () => {
    await begin();
    await store(MIB);
    growTo(2 * MIB);
    await expectRange(MIB, MIB + 10);
    growTo(2 * MIB + 5);
    await expectRange(2 * MIB - 5, 2 * MIB + 5, '-10');
  });

  it('is never cut, and soon costs no slice, if it grows between any two requests', async () => {
    await begin();
    let size = MIB;
    growTo(size);
    await expectRange(0, 100_000);
    await expect.poll(() => under.index.replicas.size).toBe(2);
    origin.onRequest = () => growTo(++size);
    const follow = async () => {
      size += 100_000;
      const end = size;
      await Promise.all([1, 2, 3].map(() => expectRange(end - 100_000, end)));
    };
    await follow();
    origin.requests.length = 0;
    await follow();
    expect(origin.requests.filter((headers) => headers['if-range'])).toEqual([]);
  });

  it('is not cut for a crowd of first ranges, if it grows before its first slice', async () => {
    await begin();
    let size = MIB;
    origin.onRequest = () => growTo(++size);
    await Promise.all([1, 2, 3].map(() => expectRange(0, 100_000)));
  });

  it('costs the origin a few requests and no body, however many ranges are past its end', async () => {
    await begin({ deps: { clock: { ...realClock, monotonic: () => 1 } } });
    await store(1_000);
    for (let round = 0; round < 5; round++) {
      const beyond = await Promise.all([1, 2, 3, 4].map(() => get('5000-')));
      expect(beyond.map(({ status }) => status)).toEqual([416, 416, 416, 416]);
      await expectRange(0, 1_000, '0-5000');
    }
    expect([origin.requests.length, origin.sentBytes]).toEqual([5, 1_000]);
  });

  it('is followed while the checks of other clients hang', async () => {
    await begin({ options: { collapseTimeoutMs: 100 } });
    await store(1_000);
    const hang = Promise.withResolvers<void>();
    origin.onRequest = () => hang.promise;
    const hanging = Promise.all([1, 2].map(() => expectRange(1_000, 2_000)));
    await expect.poll(() => origin.requests).toHaveLength(3);
    origin.onRequest = () => undefined;
    growTo(2_000);
    await expectRange(1_000, 2_000);
    hang.resolve();
    await hanging;
  });

  it('is served as stored while the origin fails', async () => {
    await begin({ options: { staleIfErrorSeconds: 3600 } });
    await store(1_000);
    origin.refuse = () => [503];
    await expectRange(0, 1_000, '0-5000');
  });
});

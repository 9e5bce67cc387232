import { once } from 'node:events';
import { Writable } from 'node:stream';
import { describe, expect, it, onTestFinished } from 'vitest';
import { httpWorkers } from '../../../node/config/memory.ts';
import { ChangeCounters } from '../../../node/http/threads/change-counters.ts';
import { ChannelStream } from '../../../node/http/threads/channel-stream.ts';
import { Link, linkEnds } from '../../../node/http/threads/link.ts';
import { PassedUrls, passedMemory } from '../../../node/http/threads/passed-urls.ts';
import { quotaTables, sharedQuotas } from '../../../node/http/threads/shared-quotas.ts';
import type { BlobHash, Key16 } from '../../../protocol/core/ids.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';

const MIB = 1024 * 1024;

function linked() {
  const [a, b] = linkEnds();
  const [here, there] = [new Link(a, () => undefined), new Link(b, () => undefined)];
  onTestFinished(() => a.port.close());
  const marker = new ChannelStream(here, 2);
  new ChannelStream(there, 2).resume();
  const roundTrip = () => new Promise((resolve) => marker.write('.', resolve));
  return { writer: new ChannelStream(here, 1), reader: new ChannelStream(there, 1), roundTrip };
}

describe('A stream between threads', () => {
  it('stops the writer until the other end reads', async () => {
    const { writer, reader, roundTrip } = linked();
    writer.write(Buffer.alloc(MIB));
    await roundTrip();
    expect(writer.writableLength).toBe(MIB);
    reader.resume();
    await once(writer, 'drain');
  });

  it('delivers its last bytes to a destination that is full', async () => {
    const { writer, reader } = linked();
    const stalled = reader.pipe(new Writable({ write: () => undefined }));
    for (let piece = 0; piece < 3; piece += 1) writer.write(Buffer.alloc(MIB));
    writer.destroySoon();
    await once(reader, 'close');
    expect(stalled.writableLength).toBe(3 * MIB);
  });
});

it('lets the event loop run while another thread sends many frames', async () => {
  const [a, b] = linkEnds();
  onTestFinished(() => a.port.close());
  const afterOneTurn = Promise.withResolvers<number>();
  let received = 0;
  new Link(b, () => {
    if (++received === 1) setImmediate(() => afterOneTurn.resolve(received));
  });
  const sender = new Link(a, () => undefined);
  for (let frame = 0; frame < 4_096; frame += 1) sender.send(['wait', 1]);
  expect(await afterOneTurn.promise).toBeLessThan(4_096);
  await expect.poll(() => received).toBe(4_096);
});

it.each([
  [1, 16_384, undefined, 1],
  [2, 16_384, undefined, 1],
  [8, 16_384, undefined, 7],
  [8, 1_100, undefined, 3],
  [8, 512, undefined, 0],
  [8, 16_384, 1, 0],
  [1, 16_384, 2, 2],
])(
  'with %i cores, %i MiB and http.threads = %s, clients get %i workers',
  (cores, totalMiB, threads, workers) => {
    const sizes = {
      storage: { memory: 64 * MIB, objects: 0 },
      memory: { history: 64 * MIB },
      http: { threads },
      dns: { threads: 1 },
    };
    expect(httpWorkers(sizes, cores, totalMiB * MIB)).toBe(workers);
  },
);

describe('What the main thread shares', () => {
  const KEY = 'a'.repeat(32) as Key16;
  const replica = { receivedAt: 1.8e12, content: 'b'.repeat(64) as BlobHash };

  const targetOf = (scope: string) => ({ kind: 'tag', site: '', scope, length: 0 }) as const;

  it.each([KEY, 'tag', undefined])(
    'has another seal after a purge of %s, and for another response',
    (scope) => {
      const changes = new ChangeCounters();
      const thread = new ChangeCounters(changes.memory);
      const snapshot = changes.snapshot([KEY, 'tag'], KEY);
      const seal = changes.sealOf(replica, snapshot);
      changes.increment(targetOf('other'));
      expect(thread.sealOf(replica, snapshot)).toBe(seal);
      expect(thread.sealOf({ ...replica, receivedAt: 1 }, snapshot)).not.toBe(seal);
      expect(thread.sealOf(replica, thread.snapshot([KEY], KEY))).not.toBe(seal);
      changes.increment(scope === undefined ? scope : targetOf(scope));
      expect(thread.sealOf(replica, snapshot)).not.toBe(seal);
    },
  );

  it('passes a URL until its time ends or a response is stored, and no other in its slot', () => {
    const changes = new ChangeCounters();
    const passed = new PassedUrls(passedMemory(), changes);
    passed.add(KEY, 'anonymous', 5_000);
    const neighbor = `${KEY.slice(1)}b` as Key16;
    expect([
      passed.has(KEY, 'anonymous', 0),
      passed.has(KEY, 'anonymous', 5_000),
      passed.has(neighbor, 'anonymous', 0),
    ]).toEqual([true, false, false]);
    changes.change(KEY);
    expect(passed.has(KEY, 'anonymous', 0)).toBe(false);
  });
});

it('spends from a bucket in shared memory as from any other', () => {
  const tables = quotaTables(2);
  const rate = { perSecond: 10, burst: 5 };
  const [quotas, alone] = [sharedQuotas(tables, 0, 0), new TokenBucket(rate, 0)];
  const buckets = [quotas.bucketOf('network', rate, 0), quotas.bucketOf('network', rate, 0)];
  for (let turn = 0; turn < 100; turn += 1) {
    const [bucket, now] = [buckets[turn % 2]!, 37.3 * turn + (turn > 50 ? 5_000 : 0)];
    expect(bucket.take(now)).toBe(alone.take(now));
    expect(bucket.delayMs(now, 2)).toBeCloseTo(alone.delayMs(now, 2));
  }
});

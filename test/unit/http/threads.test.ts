import { once } from 'node:events';
import { Writable } from 'node:stream';
import { describe, expect, it, onTestFinished } from 'vitest';
import { defaultHttpThreads } from '../../../node/config/memory.ts';
import { ChangeCounters } from '../../../node/http/threads/change-counters.ts';
import { ChannelStream } from '../../../node/http/threads/channel-stream.ts';
import { Link, linkEnds } from '../../../node/http/threads/link.ts';
import { directoryMemory, SharedIndex } from '../../../node/http/threads/shared-index.ts';
import { quotaTables, sharedQuotas } from '../../../node/http/threads/shared-quotas.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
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
  [1, 16_384, 1],
  [2, 16_384, 1],
  [8, 16_384, 7],
  [8, 1_100, 3],
  [8, 512, 1],
])('with %i cores and %i MiB, the default of http.threads is %i', (cores, totalMiB, threads) => {
  const sizes = {
    storage: { memory: 64 * MIB, objects: 0 },
    memory: { history: 64 * MIB },
    http: {},
    dns: { threads: 1 },
  };
  expect(defaultHttpThreads(sizes, cores, totalMiB * MIB)).toBe(threads);
});

describe('The directory of the threads', () => {
  const keyOf = (n: number) => n.toString(16).padStart(32, 'f') as Key16;
  const noteOf = (unit: number) =>
    ({ kind: 'on-disk', segment: 1, unit, units: 2, receivedAt: 3, content: 2 ** 32 - 1 }) as const;

  function opened() {
    const [memory, changes] = [directoryMemory(1), new ChangeCounters()];
    return {
      changes,
      main: new SharedIndex(memory, changes),
      thread: new SharedIndex(memory, new ChangeCounters(changes.memory)),
    };
  }

  it.each([
    ['its resource', keyOf(1)],
    ['one of its tags', 'tag'],
    ['everything', undefined],
  ])('forgets a note after a change of %s', (_name, scope) => {
    const { changes, main, thread } = opened();
    main.set(keyOf(1), noteOf(7), changes.snapshot([keyOf(1), 'tag']));
    changes.increment('other');
    expect(thread.get(keyOf(1))?.note).toEqual(noteOf(7));
    changes.increment(scope);
    expect(thread.get(keyOf(1))).toBeUndefined();
  });

  it('never returns the note of another resource when it is full', () => {
    const { changes, main, thread } = opened();
    const numbers = Array.from({ length: 20 }, (_, n) => n + 16);
    for (const n of numbers) main.set(keyOf(n), noteOf(n), changes.snapshot([]));
    const found = numbers.filter((n) => thread.get(keyOf(n)));
    expect(found).toHaveLength(4);
    for (const n of found) expect(thread.get(keyOf(n))?.note).toEqual(noteOf(n));
  });

  it('has no note for a response whose tags it cannot all watch', () => {
    const { changes, main, thread } = opened();
    main.set(keyOf(1), noteOf(7), changes.snapshot(Array.from({ length: 20 }, String)));
    expect(thread.get(keyOf(1))).toBeUndefined();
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

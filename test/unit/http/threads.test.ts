import { once } from 'node:events';
import { Writable } from 'node:stream';
import { describe, expect, it, onTestFinished } from 'vitest';
import { defaultHttpThreads } from '../../../node/config/memory.ts';
import { ChannelStream } from '../../../node/http/threads/channel-stream.ts';
import { Link, linkEnds } from '../../../node/http/threads/link.ts';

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

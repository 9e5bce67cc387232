import { once } from 'node:events';
import { connect, constants } from 'node:http2';
import { type AddressInfo, createServer } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../../support/ports.ts';
import { connectTo } from './fixture.ts';
import { cancel, DATA, frame, grant, initialWindow, MAX, post, WINDOW_UPDATE } from './raw-client.ts';
import { Site } from './site.ts';

const MIB = 2 ** 20;

async function start() {
  const site = new Site();
  const server = createServer({ noDelay: true }, (socket) => site.fastPath.serve(socket));
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  onTestFinished(() => {
    session.destroy();
    server.close();
    site.slowPath.close();
  });
  return session;
}

describe('node:http2', () => {
  it.each([10, 100])('gets the heads of %i hits before it reads a body', async (length) => {
    const session = await start();
    const streams = Array.from({ length }, () => session.request({ ':path': '/hit/250000' }));
    await Promise.all(streams.map((stream) => once(stream, 'response')));
    for (const stream of streams) expect((await buffer(stream)).length).toBe(250_000);
  });

  it.each(['/hit/250000', '/miss/250000'])(
    'finishes a download after cancelling %s too often',
    async (path) => {
      const session = await start();
      const download = session.request({ ':path': '/miss/900000' });
      const ended = once(session, 'goaway');
      while (!session.closed && !session.destroyed) {
        const tile = session.request({ ':path': path }).on('error', () => undefined);
        await new Promise((resolve) => tile.on('response', resolve).on('close', resolve));
        tile.close(constants.NGHTTP2_CANCEL);
        tile.resume();
      }
      expect((await ended)[0]).toBe(constants.NGHTTP2_NO_ERROR);
      expect((await buffer(download)).length).toBe(900_000);
    },
  );
});

it('gives uploads large windows within a budget, and gets that back', async () => {
  const { client } = await connectTo(new Site(16 * 4 * MIB));
  // Unread echoes would take from the same budget.
  client.send(initialWindow(MAX), grant(0, 1e9));
  /** Sends 512 KiB, and returns the window that is then open. */
  async function upload(id: number): Promise<number> {
    client.send(post(id));
    for (let n = 0; n < 32; n++) await client.send(frame(DATA, 0, id, Buffer.alloc(16_384))).roundTrip();
    return client
      .of(WINDOW_UPDATE, id)
      .reduce((sum, { payload }) => sum + payload.readUInt32BE(), 65_535 - MIB / 2);
  }
  const ids = [1, 3, 5, 7, 9, 11];
  const windows: number[] = [];
  for (const id of ids) windows.push(await upload(id));
  expect(windows[0]).toBeGreaterThan(2 * MIB);
  expect(windows.at(-1)).toBeGreaterThan(0);
  expect(windows.reduce((sum, window) => sum + window - MIB / 4, 0)).toBeLessThanOrEqual(4 * MIB);
  client.send(...ids.map(cancel));
  expect(await upload(13)).toBeGreaterThan(2 * MIB);
});

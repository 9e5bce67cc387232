import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { readIntoSharedBuffer } from '../../../node/http/messages/shared-buffer.ts';
import { holdReads, meterReads } from '../../../node/platform/inflow.ts';

/** Returns a socket that reads like those of a PoP, and a function that sends it a text. */
async function pair(log: string[]) {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
  const [socket] = (await once(server, 'connection')) as [Socket];
  readIntoSharedBuffer(socket, (bytes, length) => log.push(bytes.toString('latin1', 0, length)));
  socket.resume();
  onTestFinished(() => {
    for (const end of [client, socket]) end.destroy();
    server.close();
  });
  return { socket, send: (text: string) => new Promise((sent) => client.write(text, sent)) };
}

it('holds reads back, and afterwards leaves a socket paused that its owner has paused meanwhile', async () => {
  const log: string[] = [];
  let metered = 0;
  meterReads((bytes) => {
    metered += bytes;
  });
  const [held, paused] = [await pair(log), await pair(log)];
  const resume = holdReads();
  await Promise.all([held.send('held'), paused.send('paused')]);
  const opened = await pair(log);
  await opened.send('new');
  await expect.poll(() => log).toEqual(['new']);
  await opened.send('held');
  await (await pair(log)).send('last');
  await expect.poll(() => log).toEqual(['new', 'last']);
  paused.socket.pause();
  resume();
  await expect.poll(() => log).toEqual(['new', 'last', 'held', 'held']);
  paused.socket.resume();
  await expect.poll(() => log).toEqual(['new', 'last', 'held', 'held', 'paused']);
  expect(metered).toBeGreaterThanOrEqual(log.join('').length);
});

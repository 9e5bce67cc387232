import { once } from 'node:events';
import { expect, it, onTestFinished } from 'vitest';
import { subscribe } from '../../../../node/ingest/signals/web-socket.ts';
import { webSocketServer } from './web-socket-server.ts';

it('joins fragments, answers a ping between them, skips a large message, and ends at a malformed frame', async () => {
  const pong = Promise.withResolvers<Buffer>();
  const server = await webSocketServer(async ({ request: { socket }, send }) => {
    for (const byte of [0x01, 2, 0x61, 0xc3, 0x89, 1, 7, 0x80, 1, 0xa4]) socket.write(Buffer.of(byte));
    pong.resolve((await once(socket, 'data'))[0]);
    send('x'.repeat(300));
    send('last');
    socket.write(Buffer.of(0xc1, 0));
  });
  onTestFinished(server.close);
  const messages: (string | undefined)[] = [];
  const reason = await new Promise<string>((ended) => {
    const subscriber = {
      bytesMax: 200,
      opened: () => undefined,
      received: messages.push.bind(messages),
      ended,
    };
    subscribe(server.url, subscriber, new AbortController().signal, undefined);
  });
  expect([messages, reason]).toEqual([
    ['aä', undefined, 'last'],
    expect.stringContaining('Invalid WebSocket frame'),
  ]);
  const frame = await pong.promise;
  expect([frame[0], frame[1], frame[2]! ^ frame[6]!]).toEqual([0x8a, 0x81, 7]);
});

it('names itself, because firewalls refuse requests without a user agent', async () => {
  const agent = Promise.withResolvers<string | undefined>();
  const server = await webSocketServer(({ request }) => agent.resolve(request.headers['user-agent']));
  const closing = new AbortController();
  onTestFinished(server.close);
  const ignore = () => undefined;
  subscribe(
    server.url,
    { bytesMax: 1, opened: ignore, received: ignore, ended: ignore },
    closing.signal,
    undefined,
  );
  expect(await agent.promise.finally(() => closing.abort())).toMatch(/^Presage\//);
});

import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { QUIET_MS } from '../../node/platform/open-files.ts';
import { peakMiBOf } from '../bench/crowds/contenders.ts';
import { type Daemon, http, scratch, startDaemon } from '../e2e/daemon.ts';
import { GREETING, get, initialWindow, join } from '../integration/http/http2/raw-client.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { longIf } from '../support/long.ts';
import { elapse } from '../support/real-time.ts';
import { hasLoopbackNetwork } from '../support/system.ts';

const [HOSTILE, VISITOR] = ['127.0.66.1', '127.0.7.1'];
const BODY = Buffer.alloc(200_000);

/** The origin answers the requests for `/private/late/` when `late` has resolved. */
async function start(flags: string[], launcher?: string[], late?: Promise<void>): Promise<Daemon> {
  const origin = await startOrigin(async ({ url = '' }, response) => {
    if (url.startsWith('/private/late/')) await late;
    if (url.startsWith('/events'))
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write(':\n\n');
    else
      response
        .writeHead(200, { 'cache-control': url.startsWith('/private') ? 'private' : 'max-age=600' })
        .end(BODY);
  });
  const pop = await startDaemon(
    scratch(onTestFinished),
    ['--origin', origin.url, ...flags],
    undefined,
    launcher,
  );
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    await origin.close();
  });
  return pop;
}

/** Opens connections that send `bytesOf` their number, and then read nothing. */
async function attack(
  pop: Daemon,
  count: number,
  bytesOf: (number: number) => Buffer | string,
): Promise<void> {
  const port = Number(new URL(pop.ready.http ?? '').port);
  const sockets: Socket[] = [];
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
  });
  while (sockets.length < count) {
    const socket = connect({ host: '127.0.0.1', port, localAddress: HOSTILE }).on('error', () => undefined);
    socket.pause().write(bytesOf(sockets.push(socket)));
    await once(socket, 'connect').catch(() => undefined);
  }
}

async function visit(pop: Daemon, name: string): Promise<void> {
  for (const [method, path] of [
    ['GET', `/${name}`],
    ['GET', `/private/${name}`],
    ['POST', '/checkout'],
  ] as const) {
    const { status, body } = await http({ url: pop.ready.http + path, method, localAddress: VISITOR });
    expect([method, path, status, body.length]).toEqual([method, path, 200, BODY.length]);
  }
}

/** Opens event streams, each from a network of its own. */
async function subscribe(pop: Daemon, count: number): Promise<void> {
  const port = Number(new URL(pop.ready.http ?? '').port);
  for (let number = 0; number < count; number += 1) {
    const socket = connect({ host: '127.0.0.1', port, localAddress: `127.1.${number}.1` });
    onTestFinished(() => void socket.destroy());
    socket.write(`GET /events/other${number} HTTP/1.1\r\nHost: a\r\n\r\n`);
    const [head] = await Promise.race([once(socket, 'data'), once(socket, 'close')]);
    expect(String(head), pop.log()).toContain('HTTP/1.1 200');
  }
}

const rejected = async (pop: Daemon, limit: string) =>
  (await pop.rpc<Result<'status'>>('status')).limits.find(({ name }) => name === limit)?.rejected;

describe.runIf(hasLoopbackNetwork()).each([
  ['the main thread', '1', 512],
  ['worker threads', '2', 1_024],
])('A PoP that serves clients in %s', (_, threads, memoryMiB) => {
  const flags = ['--http-threads', threads, '--memory-total', `${memoryMiB}MiB`];

  for (const [when, folder] of [
    ['at once', 'soon'],
    ['all together, after the last connection', 'late'],
  ])
    it(
      `serves others within its memory, beside 128 unread streams on each of 2,000 connections, answered ${when}`,
      longIf(folder === 'late'),
      async () => {
        const late = Promise.withResolvers<void>();
        const pop = await start(flags, undefined, late.promise);
        const streams = (number: number) =>
          Array.from({ length: 128 }, (_, at) => get(2 * at + 1, `/private/${folder}/${number}/${at}`));
        await attack(pop, 2_000, (number) => join(GREETING, initialWindow(0), ...streams(number)));
        await expect.poll(() => rejected(pop, 'thread.buffers')).toBeGreaterThan(0);
        late.resolve();
        for (let round = 0; round < 10; round += 1) await visit(pop, `page${round}`);
        expect(await peakMiBOf(pop.process.pid)).toBeLessThanOrEqual(memoryMiB);
      },
    );

  it('serves others within its memory, beside unread pipelines', async () => {
    const pop = await start(flags);
    await attack(pop, 150, () => 'PUT /a HTTP/1.1\r\nHost: a\r\n\r\n'.repeat(5_000));
    for (let round = 0; round < 10; round += 1) await visit(pop, `page${round}`);
    expect(await peakMiBOf(pop.process.pid)).toBeLessThanOrEqual(memoryMiB);
  });

  it('keeps files for pages when many networks want more streams than fit', async () => {
    const pop = await start(flags, ['prlimit', '--nofile=1024']);
    const port = Number(new URL(pop.ready.http ?? '').port);
    for (let number = 0, isFull = false; !isFull; number += 1) {
      const localAddress = `127.${1 + (number >> 8)}.${number & 255}.1`;
      const socket = connect({ host: '127.0.0.1', port, localAddress });
      onTestFinished(() => void socket.destroy());
      socket.write(`GET /events/${number} HTTP/1.1\r\nHost: a\r\n\r\n`);
      const [head] = await Promise.race([once(socket, 'data'), once(socket, 'close')]);
      isFull = !String(head).startsWith('HTTP/1.1 200');
      if (isFull) expect(String(head)).toContain('HTTP/1.1 503');
    }
    await Promise.all(Array.from({ length: 20 }, (_, number) => visit(pop, `page${number}`)));
  });

  it('keeps files for others when one network wants more streams than fit', async () => {
    const pop = await start(flags, ['prlimit', '--nofile=1024']);
    await attack(pop, 700, (number) => `GET /events/${number} HTTP/1.1\r\nHost: a\r\n\r\n`);
    await expect.poll(() => rejected(pop, 'process.files')).toBeGreaterThan(0);
    await visit(pop, 'page');
    await subscribe(pop, 10);
    expect(pop.log().match(/.*EMFILE.*/)?.[0]).toBeUndefined();
  });

  it('opens streams for others when the idle connections of one network make files short', async () => {
    const pop = await start(flags, ['prlimit', '--nofile=1024']);
    await attack(pop, 600, () => '');
    await elapse(QUIET_MS + 500, 'expiry');
    // Misses take and free files too, so those that a newcomer has freed may be gone when its stream opens.
    let isDone = false;
    const streams = subscribe(pop, 120).finally(() => {
      isDone = true;
    });
    const pages = async () => {
      for (let round = 0; !isDone; round += 1) await visit(pop, `page${round}`);
    };
    await Promise.all([streams, pages()]);
  });
});

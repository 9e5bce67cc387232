import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders, type RequestListener, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer, text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { realClock, startEdge } from '../../edge-under-test.ts';

const LARGE = 2 * 1024 * 1024;
/** Keeps a busy machine from ending the wait for the origin. */
const patient = { ...realClock, after: (ms: number, run: () => void) => realClock.after(100 * ms, run) };

const counts: RequestListener = async (request, response) => {
  response.end(String((await buffer(request)).length));
};

/** `asked` handles requests with Expect. */
async function begin(asked: RequestListener, clock = patient) {
  const seen: IncomingHttpHeaders[] = [];
  const origin = createServer(counts).on('checkContinue', asked).listen(0, '127.0.0.1');
  for (const event of ['request', 'checkContinue']) origin.on(event, ({ headers }) => seen.push(headers));
  await once(origin, 'listening');
  const { port } = origin.address() as AddressInfo;
  const under = await startEdge({ origin: `http://127.0.0.1:${port}`, deps: { clock } });
  onTestFinished(async () => {
    await under.close();
    origin.close().closeAllConnections();
  });
  /** Sends the body only after 100. Returns all statuses and the text. */
  async function upload(headers: Record<string, string | number>, size = LARGE) {
    const statuses: number[] = [];
    const put = request(under.url, { method: 'PUT', headers: { expect: '100-continue', ...headers } })
      .on('information', ({ statusCode }) => statuses.push(statusCode))
      .once('continue', () => put.end(Buffer.alloc(size)));
    const [response] = await once(put, 'response');
    const body = await text(response);
    put.destroy();
    return [...statuses, response.statusCode, body];
  }
  return { seen, upload };
}

describe.each<Record<string, string | number>>([
  { 'content-length': LARGE },
  { 'transfer-encoding': 'chunked' },
])('An upload with Expect and %o', (headers) => {
  it.each([307, 401, 413])('does not start if the origin responds with %i', async (status) => {
    const { upload } = await begin((_request, response) => response.writeHead(status).end('no'));
    expect(await upload(headers)).toEqual([status, 'no']);
  });

  it('starts when the origin agrees, and is the last request on its connection', async () => {
    const { upload, seen } = await begin((request, response) => {
      response.writeContinue();
      counts(request, response);
    });
    expect(await upload(headers)).toEqual([100, 200, String(LARGE)]);
    expect(seen).toMatchObject([{ expect: '100-continue', connection: 'close' }]);
  });

  it('starts if the origin responds before it reads', async () => {
    const { upload } = await begin((request, response) => {
      response.flushHeaders();
      counts(request, response);
    });
    expect(await upload(headers)).toEqual([100, 200, String(LARGE)]);
  });

  it('starts if the origin ignores Expect', async () => {
    const { upload } = await begin(counts, realClock);
    expect(await upload(headers)).toEqual([100, 200, String(LARGE)]);
  });
});

it('A small upload does not wait for the origin', async () => {
  const { upload, seen } = await begin(counts);
  expect(await upload({ 'content-length': 9 }, 9)).toEqual([100, 200, '9']);
  expect(seen.map((headers) => headers.expect)).toEqual([undefined]);
});

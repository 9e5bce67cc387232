import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders, type RequestListener, request } from 'node:http';
import { connect } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { buffer, text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { realClock, startEdge } from '../../support/edge-under-test.ts';
import { freePort } from '../../support/ports.ts';

const LARGE = 2 * 1024 * 1024;
/** Keeps a busy machine from ending the wait for the origin. */
const patient = { ...realClock, after: (ms: number, run: () => void) => realClock.after(100 * ms, run) };

const counts: RequestListener = async (request, response) => {
  response.end(String((await buffer(request)).length));
};

/** `asked` handles requests with Expect. */
async function begin(asked: RequestListener, clock = patient) {
  const seen: IncomingHttpHeaders[] = [];
  const origin = createServer(counts)
    .on('checkContinue', asked)
    .listen(await freePort(), '127.0.0.1');
  for (const event of ['request', 'checkContinue']) origin.on(event, ({ headers }) => seen.push(headers));
  await once(origin, 'listening');
  const { port } = origin.address() as AddressInfo;
  const under = await startEdge({ origin: `http://127.0.0.1:${port}`, deps: { clock } });
  onTestFinished(async () => {
    await under.close();
    origin.close().closeAllConnections();
  });
  return { seen, url: under.url };
}

type Framing = Record<string, string | number>;

/** Sends the body only after 100. Returns all statuses and the text. */
async function overHttp1(url: string, framing: Framing, size = LARGE) {
  const statuses: number[] = [];
  const put = request(url, { method: 'PUT', headers: { expect: '100-continue', ...framing } })
    .on('information', ({ statusCode }) => statuses.push(statusCode))
    .once('continue', () => put.end(Buffer.alloc(size)));
  const [response] = await once(put, 'response');
  const body = await text(response);
  put.destroy();
  return [...statuses, response.statusCode, body];
}

async function overHttp2(url: string, framing: Framing) {
  const statuses: unknown[] = [];
  const session = connect(url);
  const put = session.request({ ':method': 'PUT', expect: '100-continue', ...framing });
  for (const event of ['headers', 'response']) put.on(event, (head) => statuses.push(head[':status']));
  put.once('continue', () => put.end(Buffer.alloc(LARGE)));
  const body = await text(put);
  session.destroy();
  return [...statuses, body];
}

describe.each<[string, Framing, typeof overHttp2]>([
  ['HTTP/1.1', { 'content-length': LARGE }, overHttp1],
  ['HTTP/1.1', { 'transfer-encoding': 'chunked' }, overHttp1],
  ['HTTP/2', { 'content-length': LARGE }, overHttp2],
  ['HTTP/2', {}, overHttp2],
])('An upload over %s with Expect and %o', (_version, framing, upload) => {
  it.each([307, 401, 413])('does not start if the origin responds with %i', async (status) => {
    const { url } = await begin((_request, response) => response.writeHead(status).end('no'));
    expect(await upload(url, framing)).toEqual([status, 'no']);
  });

  it('starts when the origin agrees, and is the last request on its connection', async () => {
    const { url, seen } = await begin((request, response) => {
      response.writeContinue();
      counts(request, response);
    });
    expect(await upload(url, framing)).toEqual([100, 200, String(LARGE)]);
    expect(seen).toMatchObject([{ expect: '100-continue', connection: 'close' }]);
  });

  it('starts if the origin responds before it reads', async () => {
    const { url } = await begin((request, response) => {
      response.flushHeaders();
      counts(request, response);
    });
    expect(await upload(url, framing)).toEqual([100, 200, String(LARGE)]);
  });

  it('starts if the origin ignores Expect', async () => {
    const { url } = await begin(counts, realClock);
    expect(await upload(url, framing)).toEqual([100, 200, String(LARGE)]);
  });
});

it('A small upload does not wait for the origin', async () => {
  const { url, seen } = await begin(counts);
  expect(await overHttp1(url, { 'content-length': 9 }, 9)).toEqual([100, 200, '9']);
  expect(seen.map((headers) => headers.expect)).toEqual([undefined]);
});

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { type Daemon, http, scratch, startDaemon } from '../e2e/daemon.ts';
import { selfSigned } from '../support/self-signed.ts';

const directory = scratch(afterAll);
const files = selfSigned(directory);
const pair = { cert_chain: readFileSync(files.certificate), private_key: readFileSync(files.key) };
const same = (bytes: Buffer) => bytes;
const CALLS = 16;

type Chat = grpc.ServerDuplexStream<Buffer, Buffer>;

/** Returns a server that allows only two calls per connection. It adds each bidirectional call to `chats`. */
function echoServer(chats: Chat[]): grpc.Server {
  const server = new grpc.Server({ 'grpc.max_concurrent_streams': 2 });
  const unary = (name: string, handler: grpc.handleUnaryCall<Buffer, Buffer>) =>
    server.register(name, handler, same, same, 'unary');
  unary('/t/Echo', (call, done) => done(null, call.request, call.metadata));
  unary('/t/Fail', (_call, done) => done({ code: grpc.status.NOT_FOUND, details: 'no such café' }));
  const chat = (call: Chat) => {
    chats.push(call);
    call.on('data', (message) => call.write(message)).on('end', () => call.end());
  };
  server.register('/t/Chat', chat, same, same, 'bidi');
  return server;
}

describe.each(['http', 'https'])('gRPC with a client and an origin on %s', (scheme) => {
  const chats: Chat[] = [];
  const server = echoServer(chats);
  const isSecure = scheme === 'https';
  let daemon: Daemon;
  let client: grpc.Client;

  beforeAll(async () => {
    const { ServerCredentials, credentials } = grpc;
    const security = isSecure
      ? ServerCredentials.createSsl(null, [pair])
      : ServerCredentials.createInsecure();
    const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', security);
    vi.stubEnv('NODE_EXTRA_CA_CERTS', files.certificate);
    daemon = await startDaemon(join(directory, scheme), [
      ...['--origin', `${scheme}://127.0.0.1:${port}`, '--http', `${scheme}://127.0.0.1:0`],
      ...['--http-threads', isSecure ? '2' : '1'],
      ...['--http-tls-certificate', files.certificate, '--http-tls-key', files.key],
      ...['--http-origin-connections', '2'],
    ]);
    client = new grpc.Client(
      new URL(daemon.ready.http ?? '').host,
      isSecure ? credentials.createSsl(pair.cert_chain) : credentials.createInsecure(),
      { 'grpc.ssl_target_name_override': 'localhost', 'grpc.enable_http_proxy': 0 },
    );
  });
  afterAll(async () => {
    client.close();
    server.forceShutdown();
    await daemon.stop('SIGKILL');
  });

  const statusOf = (call: grpc.Call) =>
    new Promise<grpc.StatusObject>((resolve) => call.once('status', resolve));

  async function unary(method: string, message = Buffer.from('a'), metadata = new grpc.Metadata()) {
    const { promise: reply, resolve } = Promise.withResolvers<Buffer | undefined>();
    const call = client.makeUnaryRequest(method, same, same, message, metadata, (_error, value) =>
      resolve(value),
    );
    let hasHead = false;
    call.once('metadata', () => {
      hasHead = true;
    });
    return { ...(await statusOf(call)), reply: await reply, hasHead };
  }

  /** Opens a bidirectional call, and waits for the echo of each message before it sends the next. */
  async function chat() {
    const call = client.makeBidiStreamRequest('/t/Chat', same, same).on('error', () => undefined);
    const status = statusOf(call);
    for (const word of ['one', 'two', 'three']) {
      call.write(Buffer.from(word));
      expect(String(await once(call, 'data'))).toBe(word);
    }
    return { call, status };
  }

  it('passes a large unary call with metadata and trailers', async () => {
    const message = randomBytes(3_000_000);
    const sent = grpc.Metadata.fromHttp2Headers({
      user_id: '7',
      'key-bin': ['AP8=', 'AQ=='],
      x_real_ip: '::1',
    });
    const { code, reply, metadata } = await unary('/t/Echo', message, sent);
    expect([code, reply?.equals(message)]).toEqual([grpc.status.OK, true]);
    for (const name of ['user_id', 'key-bin']) expect(metadata.get(name)).toEqual(sent.get(name));
    expect(metadata.get('x_real_ip')).toEqual([]);
  });

  it('passes and counts trailers-only errors', async () => {
    expect(await unary('/t/Fail')).toMatchObject({
      code: grpc.status.NOT_FOUND,
      details: 'no such café',
      hasHead: false,
    });
    expect((await unary('/t/Missing')).code).toBe(grpc.status.UNIMPLEMENTED);
    const metrics = async () =>
      (await http({ socketPath: join(daemon.dataDir, 'rpc.sock'), path: '/metrics' })).text;
    // A call is counted after its response has been sent.
    await expect.poll(metrics).toContain('presage_grpc_calls_total{status="5"} 1');
  });

  it('passes bidirectional calls beyond the limit of origin connections', async () => {
    const open = await Promise.all(Array.from({ length: CALLS }, chat));
    expect((await unary('/t/Echo')).code).toBe(grpc.status.OK);
    for (const { call } of open) call.end();
    for (const { status } of open) expect((await status).code).toBe(grpc.status.OK);
  });

  it('passes a status while the client is still sending', async () => {
    const { status } = await chat();
    chats.at(-1)?.emit('error', { code: grpc.status.ABORTED });
    expect((await status).code).toBe(grpc.status.ABORTED);
  });

  it('cancels a call at the origin when the client does', async () => {
    const { call } = await chat();
    const atOrigin = chats.at(-1)?.removeAllListeners('end');
    call.cancel();
    await expect.poll(() => atOrigin?.cancelled).toBe(true);
  });

  it('reports UNAVAILABLE when the origin stops', async () => {
    const { status } = await chat();
    server.forceShutdown();
    expect((await status).code).toBe(grpc.status.UNAVAILABLE);
    expect((await unary('/t/Echo')).code).toBe(grpc.status.UNAVAILABLE);
  });
});

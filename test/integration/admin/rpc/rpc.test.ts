import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { type AddressInfo, connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as v from 'valibot';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { rpcClient } from '../../../../node/admin/rpc/client.ts';
import { EventHub } from '../../../../node/admin/rpc/events.ts';
import {
  bindMethods,
  type CallContext,
  method,
  type RpcMethod,
} from '../../../../node/admin/rpc/methods/method.ts';
import { METHODS } from '../../../../node/admin/rpc/methods/methods.ts';
import { createRpc, type RpcServer } from '../../../../node/admin/rpc/server.ts';
import { connect as connectClient } from '../../../../node/client/index.ts';
import { MetricsRegistry } from '../../../../node/platform/metrics.ts';
import { RPC_BYTES } from '../../../../protocol/admin/operator/rpc-call.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { Key16, ResourceKey } from '../../../../protocol/core/ids.ts';
import { silentLog } from '../../../support/step-clock.ts';

interface HttpResponse {
  readonly status: number;
  readonly headers: NodeJS.Dict<string | string[]>;
  readonly body: string;
}

let directory: string;
let server: RpcServer;
let events: EventHub;
const health = { ready: true, lacks: [] as string[] };
let started: Promise<void>;
let aborted: Promise<void>;

const methods = (): RpcMethod[] => {
  const { promise, resolve } = Promise.withResolvers<void>();
  const begun = Promise.withResolvers<void>();
  [started, aborted] = [begun.promise, promise];
  const numbers = v.strictObject({ a: v.optional(v.number(), 1), b: v.optional(v.number(), 2) });
  const extra = <T>(
    run: (params: v.InferOutput<typeof numbers>, daemon: unknown, context: CallContext) => T,
  ) => method({ rights: 'operator', summary: 'Test the server', params: numbers, result: v.unknown(), run });
  const own = {
    link: method({
      ...METHODS.link,
      run: ({ url }) => ({ url, key: url, key16: '0'.repeat(32), label: 'x', name: null, link: null }),
    }),
    purge: method({
      ...METHODS.purge,
      run: ({ tag }) => {
        throw new PresageError('STORE_IO', `cannot purge ${tag}`);
      },
    }),
    subtract: extra(({ a, b }) => a - b),
    defect: extra(() => {
      throw new TypeError('secret detail');
    }),
    circular: extra(() => {
      const loop: Record<string, unknown> = {};
      loop.self = loop;
      return loop;
    }),
    forever: extra((_params, _daemon, { signal }) => {
      signal.addEventListener('abort', () => resolve());
      begun.resolve();
      return new Promise(() => undefined);
    }),
  };
  return bindMethods(own, undefined);
};

const open = (listen = true) =>
  createRpc(
    {
      methods: methods(),
      events,
      metrics: new MetricsRegistry({ process: false }),
      log: silentLog,
      health: () => health,
    },
    { dataDir: directory, version: '1.2.3', ...(listen && { listen: { host: '127.0.0.1', port: 0 } }) },
  );

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'presage-rpc-'));
  events = new EventHub(() => 1000);
  server = await open();
});
afterEach(async () => {
  await server.close();
  rmSync(directory, { recursive: true });
});

const port = () => Number(new URL(server.url ?? '').port);
const token = () => readFileSync(join(directory, 'rpc.token'), 'utf8').trim();

function send(
  options: { tcp?: boolean; method?: string; path?: string; headers?: Record<string, string> },
  body = '',
): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    const where = options.tcp ? { host: '127.0.0.1', port: port() } : { socketPath: server.socket };
    const { method = 'POST', path = '/rpc', headers = {} } = options;
    const call = request({ ...where, method, path, headers }, (response) => {
      let text = '';
      response.setEncoding('utf8');
      response.on('data', (part: string) => {
        text += part;
      });
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, headers: response.headers, body: text }),
      );
      response.on('error', reject);
    });
    call.on('error', reject);
    call.end(body);
  });
}
const rpc = async (body: unknown) => {
  const { body: text } = await send({}, typeof body === 'string' ? body : JSON.stringify(body));
  return text === '' ? undefined : JSON.parse(text);
};
const call = (method: string, params?: unknown, id: unknown = 1) => ({ jsonrpc: '2.0', id, method, params });

describe('JSON-RPC 2.0 on the socket', () => {
  it('accepts named and positional parameters, with defaults', async () => {
    expect(await rpc(call('subtract', { a: 42, b: 23 }))).toEqual({ jsonrpc: '2.0', id: 1, result: 19 });
    expect(await rpc(call('subtract', [42, 23], 'x'))).toEqual({ jsonrpc: '2.0', id: 'x', result: 19 });
    expect(await rpc(call('subtract'))).toMatchObject({ result: -1 });
    expect(await rpc(call('link', ['http://a/']))).toMatchObject({ result: { url: 'http://a/' } });
  });

  it('returns 204 for a notification', async () => {
    const response = await send({}, '{"jsonrpc":"2.0","method":"subtract"}');
    expect([response.status, response.body]).toEqual([204, '']);
  });

  it('responds to a batch in order, omitting notifications', async () => {
    const batch = [
      call('subtract', [5, 1], 1),
      { jsonrpc: '2.0', method: 'subtract' },
      1,
      call('nothing', [], 2),
    ];
    const replies = await rpc(batch);
    expect(replies.map((reply: { id: unknown }) => reply.id)).toEqual([1, null, 2]);
    expect(replies[1].error.code).toBe(-32600);
    expect((await send({}, '[{"jsonrpc":"2.0","method":"subtract"}]')).status).toBe(204);
  });

  it.each([
    ['{', -32700, 'RPC_PARAMS'],
    ['', -32700, 'RPC_PARAMS'],
    ['[]', -32600, 'RPC_PARAMS'],
    ['null', -32600, 'RPC_PARAMS'],
    ['{"jsonrpc":"1.0","id":1,"method":"subtract"}', -32600, 'RPC_PARAMS'],
    ['{"jsonrpc":"2.0","id":{},"method":"subtract"}', -32600, 'RPC_PARAMS'],
    ['{"jsonrpc":"2.0","id":1,"method":"subtract","params":"x"}', -32600, 'RPC_PARAMS'],
    [JSON.stringify(call('substract')), -32601, 'RPC_METHOD'],
    [JSON.stringify(call('toString')), -32601, 'RPC_METHOD'],
    [JSON.stringify(call('__proto__')), -32601, 'RPC_METHOD'],
    [JSON.stringify(call('subtract', { a: 'x' })), -32602, 'RPC_PARAMS'],
    [JSON.stringify(call('subtract', { c: 1 })), -32602, 'RPC_PARAMS'],
    [JSON.stringify(call('subtract', [1, 2, 3])), -32602, 'RPC_PARAMS'],
    [JSON.stringify(call('purge', {})), -32602, 'RPC_PARAMS'],
    [JSON.stringify(call('purge', { tag: 'a', url: 'b' })), -32602, 'RPC_PARAMS'],
    [JSON.stringify(call('purge', { tag: 'a' })), -32000, 'STORE_IO'],
    [JSON.stringify(call('defect')), -32603, 'INTERNAL'],
    [JSON.stringify(call('circular')), -32603, 'INTERNAL'],
    [JSON.stringify(Array.from({ length: 65 }, () => call('subtract'))), -32600, 'RPC_PARAMS'],
    ['['.repeat(1_000_000), -32700, 'RPC_PARAMS'],
    [`${'['.repeat(2000)}${']'.repeat(2000)}`, -32600, 'RPC_PARAMS'],
  ])('refuses %.60s', async (body, code, reason) => {
    const reply = await rpc(body);
    const { error } = Array.isArray(reply) ? reply[0] : reply;
    expect([error.code, error.data.code]).toEqual([code, reason]);
    expect(error.data.remedy).not.toBe('');
    expect(JSON.stringify(error)).not.toContain('secret detail');
  });

  it('suggests the closest name for an unknown method', async () => {
    expect((await rpc(call('substract'))).error.message).toBe(
      'unknown method substract; did you mean subtract?',
    );
  });

  it('aborts the handler’s signal when the caller disconnects', async () => {
    const body = JSON.stringify(call('forever'));
    const gone = request({ socketPath: server.socket, method: 'POST', path: '/rpc' });
    gone.on('error', () => undefined);
    gone.end(body);
    await started;
    gone.destroy();
    await aborted;
  });

  it('documents itself in OpenRPC', async () => {
    const { result } = await rpc(call('rpc.discover'));
    expect(result.openrpc).toBe('1.3.2');
    const names = result.methods.map(({ name }: { name: string }) => name);
    expect(names).toContain('rpc.discover');
    const purge = result.methods.find(({ name }: { name: string }) => name === 'purge');
    expect(purge.params.map(({ name }: { name: string }) => name)).toContain('soft');
    const link = result.methods.find(({ name }: { name: string }) => name === 'link');
    expect(link.params[0]).toMatchObject({
      name: 'url',
      required: true,
      schema: { type: 'string', maxLength: 8192 },
    });
    expect(link.result.schema.required).toContain('key16');
    expect(link.result.schema.properties.name.anyOf).toContainEqual({ type: 'null' });
  });
});

describe('RPC listener', () => {
  it('restricts the socket and the token file to their owner', () => {
    expect(statSync(server.socket).mode & 0o777).toBe(0o600);
    expect(statSync(join(directory, 'rpc.token')).mode & 0o777).toBe(0o600);
  });

  it('shows the token that only reads no credentials in events and problems', async () => {
    const reader = readFileSync(join(directory, 'rpc.read.token'), 'utf8').trim();
    const address = '/ip4/10.0.0.1/tcp/4001/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA';
    health.lacks = [`"h/s/Xk3pQ9zLm2Rt", http://joe:sesame@h/ and /a?code=sesame. Why? ${address}`];
    const headers = { authorization: `Bearer ${reader}` };
    const { body } = await send({ tcp: true, method: 'GET', path: '/readyz', headers });
    health.lacks = [];
    expect(JSON.parse(body).lacks).toEqual([`"h/s/Xk3pQ9…", http://…@h/ and /a?code=…. Why? ${address}`]);
    const keys = [];
    for (const secret of [reader, token()]) {
      const stream = await connectClient({ url: server.url ?? '', token: secret }).events();
      const key = 'h/a?code=sesame' as ResourceKey;
      events.emit('mirror', { key, key16: '0'.repeat(32) as Key16, size: 1, source: 'plan' });
      for await (const event of stream) {
        keys.push(event.data);
        break;
      }
    }
    expect(keys).toMatchObject([{ key: 'h/a?code=…' }, { key: 'h/a?code=sesame' }]);
  });

  it('requires the token on the loopback port, except for the dashboard page', async () => {
    const body = JSON.stringify(call('subtract'));
    const withToken = (text: string) => ({ authorization: `Bearer ${text}` });
    for (const headers of [
      {},
      withToken(''),
      withToken('x'),
      { authorization: token() },
      { authorization: `Basic ${token()}` },
    ]) {
      const response = await send({ tcp: true, headers }, body);
      expect([response.status, JSON.parse(response.body).code]).toEqual([401, 'RPC_UNAUTHORISED']);
    }
    for (const path of ['/metrics', '/events', '/rpc']) {
      expect((await send({ tcp: true, method: 'GET', path })).status).toBe(401);
    }
    expect((await send({ tcp: true, headers: withToken(token()) }, body)).status).toBe(200);
    const shown = await send({ tcp: true, method: 'GET', path: '/' });
    expect([shown.status, shown.body, shown.headers['content-security-policy']]).toEqual([
      200,
      expect.stringContaining('<!doctype html>'),
      expect.stringContaining("default-src 'none'"),
    ]);
  });

  it('rejects a foreign Host or Origin even with a valid token', async () => {
    const authorization = `Bearer ${token()}`;
    const status = async (headers: Record<string, string>) =>
      (await send({ tcp: true, headers: { authorization, ...headers } }, JSON.stringify(call('subtract'))))
        .status;
    expect(await status({ host: 'evil.example' })).toBe(403);
    expect(await status({ host: `evil.example:${port()}` })).toBe(403);
    expect(await status({ host: '127.0.0.1' })).toBe(403);
    expect(await status({ origin: 'http://evil.example' })).toBe(403);
    expect(await status({ origin: 'null' })).toBe(403);
    expect(await status({ origin: `http://127.0.0.1:${port() + 1}` })).toBe(403);
    expect(await status({ host: `localhost:${port()}`, origin: `http://localhost:${port()}` })).toBe(200);
    expect((await send({ headers: { origin: 'http://localhost' } }, '{}')).status).toBe(403);
  });

  it('rejects an oversized body with or without Content-Length', async () => {
    const declared = await send({ headers: { 'content-length': String(RPC_BYTES + 1) } }).catch(
      () => undefined,
    );
    expect(declared?.status ?? 413).toBe(413);
    const status = await new Promise<number>((resolve, reject) => {
      const upload = request({ socketPath: server.socket, method: 'POST', path: '/rpc' }, (response) => {
        response.resume();
        resolve(response.statusCode ?? 0);
      });
      // The server may respond and close before the upload ends.
      upload.on('error', (error: NodeJS.ErrnoException) =>
        error.code === 'EPIPE' || error.code === 'ECONNRESET' ? resolve(413) : reject(error),
      );
      for (let part = 0; part <= RPC_BYTES >> 20; part += 1) upload.write('x'.repeat(1 << 20));
      upload.end();
    });
    expect(status).toBe(413);
    expect(await rpc(call('subtract'))).toMatchObject({ result: -1 });
  });

  it('survives malformed HTTP', async () => {
    for (const garbage of [
      '\u0000\u0001\u0002',
      'GET / HTTP/9.9\r\n\r\n',
      'POST /rpc HTTP/1.1\r\ncontent-length: -5\r\n\r\n',
      `GET /${'a'.repeat(20_000)} HTTP/1.1\r\n\r\n`,
    ]) {
      await new Promise<void>((resolve) => {
        const socket = connect(server.socket, () => socket.end(garbage));
        socket.on('close', () => resolve());
        socket.on('error', () => undefined);
        socket.resume();
      });
    }
    expect(await rpc(call('subtract'))).toMatchObject({ result: -1 });
  });

  it('returns 404 for other methods and paths', async () => {
    for (const [method, path] of [
      ['GET', '/rpc'],
      ['POST', '/'],
      ['GET', '/../rpc.token'],
      ['DELETE', '/events'],
    ] as const) {
      expect((await send({ method, path })).status).toBe(404);
    }
  });
});

describe('createRpc', () => {
  it('throws STORE_LOCKED if another daemon listens on the socket', async () => {
    await expect(open(false)).rejects.toMatchObject({ code: 'STORE_LOCKED' });
    expect(await rpc(call('subtract'))).toMatchObject({ result: -1 });
  });

  it('replaces the stale socket of a killed daemon', async () => {
    const other = join(directory, 'killed');
    mkdirSync(other);
    const path = join(other, 'rpc.sock');
    const holder = createServer().listen(path);
    await new Promise((resolve) => holder.once('listening', resolve));
    // Closing a server deletes its socket file. Moving the file aside keeps it, as a kill would.
    const { renameSync } = await import('node:fs');
    renameSync(path, `${path}.kept`);
    await new Promise((resolve) => holder.close(resolve));
    renameSync(`${path}.kept`, path);
    await server.close();
    directory = other;
    server = await open(false);
    expect(await rpc(call('subtract'))).toMatchObject({ result: -1 });
    directory = join(other, '..');
  });

  it('does not overwrite a regular file at the socket path', async () => {
    const other = join(directory, 'file');
    mkdirSync(other);
    writeFileSync(join(other, 'rpc.sock'), 'mine');
    await expect(
      createRpc(
        {
          methods: [],
          events,
          metrics: new MetricsRegistry({ process: false }),
          log: silentLog,
          health: () => health,
        },
        { dataDir: other, version: '0' },
      ),
    ).rejects.toMatchObject({ code: 'STORE_LOCKED' });
    expect(readFileSync(join(other, 'rpc.sock'), 'utf8')).toBe('mine');
  });
});

describe('rpcClient', () => {
  it('returns the daemon’s results and error codes', async () => {
    const client = rpcClient(directory);
    expect(await client.call('link', { url: 'http://a/' })).toMatchObject({ key: 'http://a/' });
    await expect(client.call('purge', { tag: 'a' })).rejects.toMatchObject({
      code: 'STORE_IO',
      message: 'cannot purge a',
    });
    await expect(client.call('status', {})).rejects.toMatchObject({ code: 'RPC_METHOD' });
  });

  it('gives a closed port and a missing TLS their own remedies', async () => {
    const remedyAt = (url: string) =>
      rpcClient({ url, token: 'a' })
        .call('status', {})
        .catch(({ remedy }) => remedy);
    const plain = createServer((socket) => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')).listen(
      0,
      '127.0.0.1',
    );
    await once(plain, 'listening');
    const { port } = plain.address() as AddressInfo;
    expect(await remedyAt(`https://127.0.0.1:${port}`)).toContain('https:// or http://');
    plain.close();
    expect(await remedyAt(`http://127.0.0.1:${port}`)).toContain('Check the port');
  });

  it('throws RPC_UNREACHABLE if no daemon is running', async () => {
    await expect(rpcClient(join(directory, 'empty')).call('status', {})).rejects.toMatchObject({
      code: 'RPC_UNREACHABLE',
    });
  });
});

import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { ONE, TWO } from '../integration/http/certificates.ts';
import { type OriginUnderTest, startOrigin } from '../integration/http/origin.ts';

const directory = scratch(afterAll);
const at = (name: string) => join(directory, name);
const TCP = ['127.0.0.1:0', 'https://127.0.0.1:0'];
const INSECURE = { rejectUnauthorized: false };
let origin: OriginUnderTest;
let daemon: Daemon;

function configure(listen: readonly string[], { certificate, key } = ONE, more = ''): void {
  writeFileSync(at('cert.pem'), certificate);
  writeFileSync(at('key.pem'), key);
  const tls = 'tls = { certificate = "cert.pem", key = "key.pem" }';
  writeFileSync(at('presage.toml'), `[http]\nlisten = ${JSON.stringify(listen)}\n${tls}\n${more}`);
}

async function reload(expected: string): Promise<void> {
  const { length } = daemon.log();
  daemon.process.kill('SIGHUP');
  await until(expected, () => daemon.log().includes(expected, length));
}

const start = () => startDaemon(at('data'), ['--origin', origin.url]);
const urls = async () => (await daemon.rpc<Result<'status'>>('status')).addresses.http?.split(',') ?? [];
const portOf = (url = '') => Number(new URL(url).port);

async function get(socket: Socket): Promise<string> {
  socket.write('HEAD / HTTP/1.1\r\nHost: a\r\n\r\n');
  return String(await once(socket, 'data'));
}

async function subjectOf(socket: TLSSocket) {
  await once(socket, 'secureConnect');
  const { subject } = socket.getPeerCertificate();
  socket.destroy();
  return subject.CN;
}

beforeAll(async () => {
  origin = await startOrigin((_request, response) => void response.end('hello'));
  configure([...TCP, 'unix:old.sock']);
  vi.stubEnv('PRESAGE_CONFIG', at('presage.toml'));
  vi.stubEnv('PRESAGE_HTTP_GRACE', '1s');
  daemon = await start();
});
afterAll(async () => {
  await daemon.stop('SIGKILL');
  await origin.close();
});

describe('A daemon with several listeners', () => {
  it('keeps all connections when SIGHUP changes listeners and certificates', async () => {
    const [plain, secure = ''] = await urls();
    const session = connectHttp2(secure, INSECURE);
    const sockets = [
      connect(portOf(plain), '127.0.0.1'),
      connectTls(portOf(secure), '127.0.0.1', INSECURE),
      connect(at('old.sock')),
    ];
    const useAll = async () => {
      for (const head of await Promise.all(sockets.map(get))) expect(head).toContain('200 OK');
      expect(await text(session.request())).toBe('hello');
    };
    await useAll();
    configure([...TCP, 'https+unix:new.sock'], TWO, 'connections = 99');
    await reload('certificates reloaded');
    await useAll();
    for (const connection of [...sockets, session]) connection.destroy();

    expect(await urls()).toEqual([plain, secure, `https+unix:${at('new.sock')}`]);
    expect(existsSync(at('old.sock'))).toBe(false);
    expect(await subjectOf(connectTls({ path: at('new.sock'), ...INSECURE }))).toBe('two.example');
    expect(JSON.stringify(await daemon.rpc('config'))).toContain('new.sock');
    expect(daemon.log()).toContain('"keys":["http.connections"]');
  });

  it('keeps its listeners, but renews certificates, if the new configuration is unusable', async () => {
    const before = await urls();
    configure([origin.url]);
    await reload('another program uses it');
    configure(['unix:missing/a.sock']);
    await reload('its directory must exist');
    expect(await urls()).toEqual(before);
    expect(await subjectOf(connectTls(portOf(before[1]), '127.0.0.1', INSECURE))).toBe('one.example');
  });

  it('replaces the socket that a crash has left, and removes it at shutdown', async () => {
    await daemon.stop('SIGKILL');
    configure([...TCP, 'unix:new.sock'], ONE, 'httpsRedirect = "on"');
    daemon = await start();
    const { headers } = await http({ socketPath: at('new.sock'), path: '/a', headers: { host: 'a:81' } });
    expect(headers.location).toBe(`https://a:${portOf((await urls())[1])}/a`);
    expect(await daemon.stop()).toBe(0);
    expect(existsSync(at('new.sock'))).toBe(false);
  });
});

import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Acceptors } from '../../../node/http/listeners/acceptors.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { startOrigin } from './origin.ts';

const hasIpv6 = Object.values(networkInterfaces()).some((all) =>
  all?.some(({ address }) => address === '::1'),
);

describe('Acceptors', () => {
  /** Listens on a port that is free on all addresses. Each client receives its address, and whether it needs TLS. */
  async function start() {
    const acceptors = new Acceptors({
      accept: (socket, secure) => socket.end(`${socket.remoteAddress} ${secure}`),
      failed: (error) => expect.fail(error.message),
    });
    onTestFinished(async () => void (await acceptors.replace([])));
    const [bound] = await acceptors.replace([{ host: hasIpv6 ? '::' : '0.0.0.0', port: 0, secure: false }]);
    const { port } = bound as { port: number };
    return {
      listen: (hosts: string[], secure = false) =>
        acceptors.replace(hosts.map((host) => ({ host, port, secure }))),
      ask: (host: string) => text(connect(port, host)),
    };
  }

  it.runIf(process.platform === 'linux')(
    'accepts eight connections in a turn, and reads none of them',
    async () => {
      const accepted: Socket[] = [];
      const atTurnEnds = new Set<number>();
      const acceptors = new Acceptors({
        isAlone: () => true,
        accept(socket) {
          accepted.push(socket);
          setImmediate(() => atTurnEnds.add(accepted.length));
        },
        failed: (error) => expect.fail(error.message),
      });
      onTestFinished(async () => void (await acceptors.replace([])));
      const [bound] = await acceptors.replace([{ host: '127.0.0.1', port: 0, secure: false }]);
      const { port } = bound as { port: number };
      const clients = Array.from({ length: 20 }, () => connect(port, '127.0.0.1'));
      const echoes = Promise.all(clients.map((client, at) => text(client.end(`client ${at}`))));
      await expect.poll(() => [...atTurnEnds]).toEqual([8, 16, 20]);
      for (const socket of accepted) {
        expect([socket.remoteAddress, socket.bytesRead]).toEqual(['127.0.0.1', 0]);
        socket.pipe(socket);
      }
      expect(await echoes).toEqual(clients.map((_, at) => `client ${at}`));
    },
  );

  it.runIf(hasIpv6)('serves IPv4 on [::] unless it has a listener of its own', async () => {
    const { listen, ask } = await start();
    expect(await ask('127.0.0.1')).toBe('::ffff:127.0.0.1 false');
    await listen(['::', '0.0.0.0']);
    expect([await ask('127.0.0.1'), await ask('::1')]).toEqual(['127.0.0.1 false', '::1 false']);
  });

  it('turns on TLS for an open address', async () => {
    const { listen, ask } = await start();
    await listen(['127.0.0.1']);
    await listen(['127.0.0.1'], true);
    expect(await ask('127.0.0.1')).toBe('127.0.0.1 true');
  });

  it('restores a listener if its port cannot be moved', async () => {
    const { listen, ask } = await start();
    await listen(['127.0.0.1']);
    await expect(listen(['0.0.0.0', '192.0.2.1'], true)).rejects.toThrow(/EADDR/);
    expect(await ask('127.0.0.1')).toBe('127.0.0.1 false');
  });
});

async function start(setting: Partial<EdgeSetting>) {
  const origin = await startOrigin((_request, response) => void response.end());
  const under = await startEdge({ origin: origin.url, ...setting });
  onTestFinished(() => under.close().then(origin.close));
  return under;
}

describe('Listeners', () => {
  it('applies one connection limit to all listeners', async () => {
    const { edge, port } = await start({ options: { maxConnections: 1 } });
    const other = await listenOn(edge);
    const idle = connect(port, '127.0.0.1');
    idle.write('OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n');
    await once(idle, 'data');
    await http({ url: `http://127.0.0.1:${other.port}/` });
    await expect.poll(() => idle.destroyed).toBe(true);
  });
});

describe('A site with httpsRedirect', () => {
  const CHALLENGE = '/.well-known/acme-challenge/a-1';

  it.each([
    ['GET', '//b/?q=%20', 'http', 301, 'https://a.example//b/?q=%20'],
    ['POST', '/', 'http', 308, 'https://a.example/'],
    ['GET', '/', 'https', 200, undefined],
    ['GET', CHALLENGE, 'http', 200, undefined],
    ['GET', `${CHALLENGE}/b`, 'http', 301, `https://a.example${CHALLENGE}/b`],
  ])('answers %s %s over %s with %i', async (method, path, scheme, status, location) => {
    const { url } = await start({ site: { httpsRedirect: true }, options: { trusted: ['127.0.0.1'] } });
    const headers = { host: 'A.example:80', 'x-forwarded-proto': scheme };
    const response = await http({ url: url + path, method, headers });
    expect([response.status, response.headers.location]).toEqual([status, location]);
  });
});

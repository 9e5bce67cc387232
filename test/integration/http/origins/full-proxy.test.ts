import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { type Duplex, pipeline } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startEdge } from '../../../support/edge-under-test.ts';
import { startOrigin } from '../origin.ts';

type WhenFull = 'is silent' | 'sends 503' | 'hangs up';

/** Starts a proxy with a number of places, and an origin that responds to `/crowd…` once all of them are taken. */
async function start(places: number, whenFull: WhenFull) {
  const crowd: ServerResponse[] = [];
  const origin = await startOrigin(({ url = '' }, response) => {
    if (!url.startsWith('/crowd')) response.end('ok');
    else if (crowd.push(response) === places) for (const one of crowd) one.end('ok');
  });
  const tunnels = new Set<Duplex>();
  const backlog: Duplex[] = [];
  const open = (client: Duplex) => {
    tunnels.add(client);
    const server = connect(Number(new URL(origin.url).port), '127.0.0.1');
    client.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(client, server, client, () => {
      tunnels.delete(client);
      for (const next of backlog.splice(0, 1)) open(next);
    });
  };
  const proxy = createServer().on('connect', (_, client) => {
    if (tunnels.size < places) open(client);
    else if (whenFull === 'is silent') backlog.push(client);
    else client.end(whenFull === 'sends 503' ? 'HTTP/1.1 503 Full\r\n\r\n' : '');
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => origin.close().then(() => void proxy.close()));
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  /** Starts an edge for another origin behind the proxy. Edges share no object, like the threads of a PoP. */
  const edgeFor = async (name: string) => {
    const under = await startEdge({
      origin: `http://${name}.test`,
      originOptions: { proxy: { url, except: [], secret: undefined, directory: undefined } },
    });
    onTestFinished(() => under.close());
    return (path: string) => fetch(under.url + path).then(({ body }) => text(body!));
  };
  const get = await edgeFor('first');
  await Promise.all(Array.from({ length: places }, (_, at) => get(`/crowd${at}`)));
  return { tunnels, edgeFor };
}

describe('Idle tunnels of the outgoing proxy', () => {
  it.each<WhenFull>(['is silent', 'sends 503', 'hangs up'])(
    'make room for another origin if the full proxy %s',
    async (whenFull) => {
      const { tunnels, edgeFor } = await start(4, whenFull);
      const get = await edgeFor('second');
      expect(tunnels.size).toBe(4);
      expect(await get('/')).toBe('ok');
    },
  );

  it('do not outlast their crowd, because other PoPs may need the places', async () => {
    const { tunnels } = await start(20, 'is silent');
    await expect.poll(() => tunnels.size, { timeout: 20_000 }).toBe(8);
  });
});

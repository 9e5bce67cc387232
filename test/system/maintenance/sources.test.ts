import { once } from 'node:events';
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { CLIENTS_LEAVE_MS } from '../../../protocol/routing/drains.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, until } from '../../e2e/daemon.ts';
import { Links } from '../../e2e/links.ts';
import { bodyOf } from '../../e2e/origin.ts';
import { elapse } from '../../support/real-time.ts';
import { Stage } from '../real/stage.ts';

// A PoP is restarted while a client of another one reads a body from it, which the origin would not send again.

const HOST = 'files.example';
const LARGE = 30_000_000;

async function start(site: string, respond: (response: ServerResponse) => void) {
  const [stage, links] = [new Stage(), new Links()];
  onTestFinished(() => stage.close());
  const port = await stage.listen(
    createServer(({ url }, response) => {
      response.setHeader('cache-control', 'max-age=600');
      if (url?.startsWith('/export')) respond(response);
      else response.end();
    }),
  );
  const cluster = await startCluster(stage.folder('cluster'), 2, {
    origin: `http://127.0.0.1:${port}`,
    site: `warm = false\n${site}`,
    founders: false,
    links,
    waitsForPeers: true,
    flags: () => ['--http-grace', '2m', '--http-idle-timeout', '3m'],
  });
  stage.defer(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    links.close();
  });
  await cluster.meshed();
  const [source, reader] = cluster.pops as [Daemon, Daemon];
  return { source, reader, links };
}

const download = async (pop: Daemon, path: string): Promise<IncomingMessage> =>
  (await once(get(pop.ready.http + path, { headers: { host: HOST }, agent: false }), 'response'))[0];

it('lets a peer finish its transfer after SIGTERM', { timeout: 180_000 }, async () => {
  let version = 0;
  const { source, reader, links } = await start('shield = "off"\noriginPrice = "10s"', (response) =>
    response.end(bodyOf('/export', ++version, LARGE)),
  );
  const first = await buffer(await download(source, '/export'));
  await until('the other PoP knows the holder', async () => {
    const { holders } = await reader.rpc<{ holders: unknown[] }>('tag', {
      resource: `http://${HOST}/export`,
    });
    return holders.length > 0;
  });
  links.passing = () => {
    links.link(0, 1, 'hole');
    void elapse(15, 'slowness').then(() => links.link(0, 1, 'open'));
  };
  const response = await download(reader, '/export');
  const [second, code] = await Promise.all([buffer(response), source.stop('SIGTERM')]);
  expect({ isSame: second.equals(first), code }).toEqual({ isSame: true, code: 0 });
});

it('does not finish the drain of a parent before its responses', { timeout: 180_000 }, async () => {
  const open: ServerResponse[] = [];
  const { source, reader } = await start('shield = "home"', (response) => {
    open.push(response);
    response.write('start, ');
  });
  const bodies: Promise<string>[] = [];
  await until('a response comes through the parent', async () => {
    const response = await download(reader, `/export/${bodies.length}`);
    bodies.push(text(response).catch(() => 'cut'));
    const metrics = await http({ socketPath: join(reader.dataDir, 'rpc.sock'), path: '/metrics' });
    return metrics.text.includes('shielded_requests_total{outcome="answered"} 1');
  });
  expect(await source.rpc('drain', { timeoutMs: CLIENTS_LEAVE_MS + 8_000 })).toMatchObject({
    finished: false,
    transfers: 1,
  });
  for (const response of open) response.end('end');
  expect(await source.rpc('drain')).toMatchObject({ finished: true });
  await source.stop('SIGKILL');
  expect(new Set(await Promise.all(bodies))).toEqual(new Set(['start, end']));
});

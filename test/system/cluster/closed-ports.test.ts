import { once } from 'node:events';
import { get } from 'node:http';
import { createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import type { Overview } from '../../../node/admin/rpc/methods/overview.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, scratch, until } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';
import { resolve } from '../../e2e/resolver.ts';
import { freePort } from '../../support/ports.ts';

const [OPEN, CLOSED] = ['127.0.14.1', '127.0.14.2'];

it('names a PoP whose address has never answered, and keeps it out of DNS until clients reach it', async () => {
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const port = await freePort();
  const { pops } = await startCluster(scratch(onTestFinished), 2, {
    origin: origin.url,
    addresses: [OPEN, CLOSED],
    httpPorts: [port, port],
    flags: (at) => (at === 1 ? ['--http', '127.0.0.1:0', '--http-trusted', '127.0.0.1/32'] : []),
  });
  onTestFinished(async () => void (await Promise.all(pops.map((pop) => pop.stop('SIGKILL')))));
  const [first, second] = pops as [Daemon, Daemon];
  const headline = async () => Object.values((await first.rpc<Overview>('overview')).headline).join(' ');
  const shows = (text: string) => until(text, async () => (await headline()).includes(text));
  const request = (headers = {}) =>
    new Promise((done) =>
      get(`${second.ready.http}/a`, { headers }, (reply) => reply.resume().on('end', done)),
    );

  await request();
  await shows(`pop1: other PoPs cannot connect to ${CLOSED} port ${port}.`);
  expect(await resolve(first, 'cdn.test', '10.1.7.0')).toEqual([OPEN]);

  await request({ 'x-forwarded-for': '10.1.7.9' });
  await shows('but DNS still returns it');
  expect(await resolve(first, 'cdn.test', '10.1.7.0')).toEqual([CLOSED]);

  const proxy = createServer((socket) => socket.destroy()).listen(port, CLOSED);
  onTestFinished(() => void proxy.close());
  await once(proxy, 'listening');
  await shows('All 2 PoPs are well.');
});

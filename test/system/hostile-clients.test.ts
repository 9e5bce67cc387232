import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { get, type ServerResponse } from 'node:http';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { encode } from 'dns-packet';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { type OriginUnderTest, startOrigin } from '../integration/http/origin.ts';

const HOSTILE = '127.0.66.1';
/** Several times the burst of the bandwidth quota, which refills while a busy machine delays the pieces of a body. */
const FILE_BYTES = 400_000;
const directory = scratch(afterAll);
let origin: OriginUnderTest;
let cluster: TestCluster;
let pop: Daemon;
/** Number of requests on which the origin is working. */
let open = 0;
const slow: ServerResponse[] = [];

beforeAll(async () => {
  origin = await startOrigin(({ url }, response) => {
    open += 1;
    response.once('close', () => open--);
    if (url?.startsWith('/file'))
      response.writeHead(200, { 'cache-control': 'max-age=600' }).end(url.padEnd(FILE_BYTES));
    else if (url?.startsWith('/slow')) slow.push(response);
    else response.writeHead(200, { 'cache-control': 'max-age=600' }).end('fast');
  });
  const flags = () => [
    '--http-origin-timeout',
    '10m',
    '--memory-total',
    '1GiB',
    '--dns',
    '127.0.0.1:0',
    '--http-client-bandwidth',
    '100KiB/s',
  ];
  cluster = await startCluster(directory, 2, { waitsForPeers: true, origin: origin.url, flags });
  pop = cluster.pops[0]!;
  await cluster.meshed();
});
afterAll(async () => {
  await Promise.all(cluster.pops.map((each) => each.stop('SIGKILL')));
  await origin.close();
});

const portOf = (address = '') => Number(address.split(':').at(-1));
async function limit(wanted: string) {
  const { limits } = await pop.rpc<{
    limits: { name: string; max: number; used: number; rejected: number }[];
  }>('status');
  return limits.find(({ name }) => name === wanted)!;
}

describe('A cluster with a hostile client', () => {
  it('gives it a part of the responses of a parent, and frees them when it leaves', async () => {
    let requests = 0;
    await until('the peer fills misses', async () => {
      await http({ url: `${cluster.pops[1]!.ready.http}/${++requests}`, headers: { host: 'files.example' } });
      const { headers } = await http({
        url: `${pop.ready.http}/${requests}`,
        headers: { host: 'files.example' },
      });
      return String(headers['cache-status']).includes('detail=peer');
    });
    // The other PoP is the parent of about half of these URLs.
    const sockets = Array.from({ length: 200 }, (_, n) => {
      const socket = connect({ host: '127.0.0.1', port: portOf(pop.ready.http), localAddress: HOSTILE });
      socket.write(`GET /slow${n}.png HTTP/1.1\r\nHost: files.example\r\n\r\n`);
      return socket;
    });
    await expect.poll(() => limit('client.requests')).toMatchObject({ used: 200 });
    await expect.poll(async () => (await limit('client.shield')).rejected).toBeGreaterThan(0);
    expect(await limit('client.shield')).toMatchObject({ used: 64 });
    await expect.poll(() => open).toBe(200);
    for (const socket of sockets) socket.resetAndDestroy();
    // Fills of static files that have reached the origin go on: 128 of the network at its PoP, and those at the parent.
    await expect.poll(() => open).toBe(128 + 64);
    for (const response of slow) response.writeHead(200, { 'cache-control': 'max-age=600' }).end('slow');
    await expect.poll(() => open).toBe(0);
    for (const name of ['client.requests', 'client.shield'])
      await expect.poll(() => limit(name)).toMatchObject({ used: 0 });
  });

  it('charges it for the bytes that its misses fetch', async () => {
    const before = (await limit('client.bandwidth')).rejected;
    const [response] = await once(
      get(`${pop.ready.http}/file`, { localAddress: '127.66.1.1', agent: false }),
      'response',
    );
    await text(response);
    expect((await limit('client.bandwidth')).rejected).toBeGreaterThan(before);
  });

  it('limits its DNS responses by default', async () => {
    const socket = createSocket('udp4');
    onTestFinished(() => void socket.close());
    await once(socket.bind(0, HOSTILE), 'listening');
    const query = encode({ questions: [{ name: 'cdn.test', type: 'SOA' }] });
    await until('the limit is enforced', async () => {
      for (let n = 0; n < 250; n += 1) socket.send(query, portOf(pop.ready.dns), '127.0.0.1');
      return (await limit('dns.responses')).rejected > 0;
    });
    expect((await limit('dns.responses')).used).toBeGreaterThan(190);
  });

  it('shows the use of limits on single requests', async () => {
    await http({ url: `${pop.ready.http}/${'x'.repeat(3_000)}` });
    expect((await limit('request.head')).used).toBeGreaterThan(3_000);
    expect((await limit('request.key')).used).toBe(2_048);
  });

  it('shows memory.total with its use', async () => {
    expect(await limit('memory.total')).toMatchObject({ max: 2 ** 30, used: expect.any(Number) });
  });
});

import { createSocket, type Socket } from 'node:dgram';
import type { AddressInfo } from 'node:net';
import * as dnsPacket from 'dns-packet';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type ClientResult, DemoClients } from '../../../../node/cli/demo/cluster/clients.ts';
import { type Origin, startOrigin } from '../../../../node/cli/demo/cluster/origin.ts';
import { demandTime, play } from '../../../../node/cli/demo/cluster/player.ts';
import { DemoResolver, type NameServer, network } from '../../../../node/cli/demo/cluster/resolver.ts';
import { type DemoFile, ExpectedContent } from '../../../../node/cli/demo/load/content.ts';
import { DEMO_HOST } from '../../../../node/cli/demo/load/load.ts';
import type { Thread } from '../../../../protocol/core/ports/threads.ts';
import { freePort } from '../../../support/ports.ts';
import { elapse } from '../../../support/real-time.ts';

const files: DemoFile[] = Array.from({ length: 20 }, (_, i) => ({
  path: `/file-${i}`,
  size: 1000 * (i + 1),
  type: i % 2 === 0 ? 'text/html' : 'image/png',
  tags: [`file-${i}`, 'all'],
  maxAgeS: 60,
}));
files.push({ ...files[0]!, path: '/later', publishedMs: 1_000 });
const expected = new ExpectedContent(new Map(files.map((file) => [file.path, file])));
const START = Date.UTC(1995, 7, 1, 4);

/** Starts a name server that returns a fixed address, or stays silent, and records the client subnets. */
async function nameServer(answer: string | undefined, scope: number, delayMs = 0) {
  const socket: Socket = createSocket('udp4');
  const subnets: string[] = [];
  socket.on('message', (message, from) => {
    const query = dnsPacket.decode(message);
    const option = (query.additionals ?? []).flatMap((additional) =>
      additional.type === 'OPT' ? [...(additional.options as readonly { ip?: string }[])] : [],
    )[0];
    subnets.push(option?.ip ?? '');
    if (answer === undefined) return;
    const reply = dnsPacket.encode({
      type: 'response',
      id: query.id ?? 0,
      flags: dnsPacket.AUTHORITATIVE_ANSWER,
      questions: query.questions ?? [],
      answers: [{ type: 'A', name: DEMO_HOST, ttl: 30, data: answer }],
      additionals: [
        {
          type: 'OPT',
          name: '.',
          udpPayloadSize: 1232,
          extendedRcode: 0,
          ednsVersion: 0,
          flags: 0,
          flag_do: false,
          options: [
            {
              code: 8,
              type: 'CLIENT_SUBNET',
              family: 1,
              sourcePrefixLength: 24,
              scopePrefixLength: scope,
              ip: option?.ip,
            } as dnsPacket.PacketOpt,
          ],
        },
      ],
    });
    void elapse(delayMs, 'slowness').then(() => socket.send(reply, from.port, from.address));
  });
  await new Promise<void>((resolve) => socket.bind(0, '127.0.0.1', resolve));
  const { address, port } = socket.address() as AddressInfo;
  return { server: { address, port } as NameServer, subnets, close: () => socket.close() };
}

describe('Demo clients', () => {
  let origin: Thread<Origin>;
  let port: number;
  const closing: (() => void)[] = [];

  beforeEach(async () => {
    origin = startOrigin({ seed: 1, pace: { latencyMs: [20, 30], bandwidth: 1e8 }, files });
    port = await origin.remote.listen('127.0.0.1');
  });
  afterEach(async () => {
    for (const close of closing.splice(0)) close();
    await origin.terminate();
  });

  const clientsFor = async (servers: readonly NameServer[]) => {
    const resolvers = [new DemoResolver(servers), new DemoResolver(servers)];
    for (const resolver of resolvers) {
      await resolver.open();
      closing.push(() => resolver.close());
    }
    const clients = new DemoClients(
      {
        ports: new Map([
          ['127.0.0.1', port],
          ['127.0.0.99', await freePort()],
        ]),
      },
      { resolvers },
    );
    closing.push(() => clients.close());
    return { clients, resolvers };
  };

  it('play a load at the speed of the demand clock and receive the origin’s content', async () => {
    const dns = await nameServer('127.0.0.1', 12);
    closing.push(dns.close);
    const { clients } = await clientsFor([dns.server]);
    const requests = Array.from({ length: 100 }, (_, i) => ({
      at: START + i * 40_000,
      region: i % 2,
      client: i % 7,
      path: `/file-${i % 20}`,
    }));
    const seen: ClientResult[] = [];
    const began = Date.now();
    await play(requests, demandTime(START, began, 10_000), clients, {
      onResult: (result) => seen.push(result),
    });
    const tookMs = Date.now() - began;
    expect(seen).toHaveLength(100);
    for (const { path, status, version, hash } of seen) {
      expect([status, version, hash]).toEqual([200, 1, expected.hash(path, 1)]);
    }
    // 99 × 40 s of demand time take about 400 ms at this speed. At speed 1, the test would time out.
    expect(tookMs).toBeGreaterThan(390);
    expect(Math.min(...seen.map(({ firstByteMs }) => firstByteMs))).toBeGreaterThanOrEqual(19);
    const bytes = seen.reduce((sum, one) => sum + one.bytes, 0);
    const fetches = await origin.remote.fetches();
    expect([fetches.length, fetches.reduce((sum, one) => sum + one.bytes, 0)]).toEqual([100, bytes]);
    const regions = new Set(dns.subnets.map((subnet) => network(subnet, 12)));
    expect(regions).toEqual(new Set(['127.16.0.0', '127.32.0.0']));
  });

  it('use a response for the whole network that its scope covers', async () => {
    const dns = await nameServer('127.0.0.1', 12);
    closing.push(dns.close);
    const [resolver] = (await clientsFor([dns.server])).resolvers;
    for (const client of ['127.16.1.1', '127.17.2.1', '127.32.1.1'])
      await resolver!.resolve(DEMO_HOST, client);
    expect(new Set(dns.subnets)).toEqual(new Set(['127.16.1.0', '127.32.1.0']));
  });

  it('wait for a slow name server if no other one replies', async () => {
    const dns = await nameServer('127.0.0.1', 12, 450);
    closing.push(dns.close);
    const { clients } = await clientsFor([dns.server]);
    expect(await clients.send({ at: START, region: 0, client: 0, path: '/file-0' })).toMatchObject({
      status: 200,
    });
  });

  it('stop without waiting for responses when interrupted', async () => {
    const interrupted = new AbortController();
    const never = { send: () => new Promise<ClientResult>(() => undefined) };
    const request = { at: START, region: 0, client: 0, path: '/file-0' };
    const played = play([request], demandTime(START, Date.now(), 100), never, {
      onResult: () => undefined,
      signal: interrupted.signal,
    });
    interrupted.abort();
    expect(await played).toMatchObject({ meanMs: expect.any(Number) });
  });

  it('receive the new version after a file has changed', async () => {
    const { clients } = await clientsFor([]);
    const request = { at: 0, region: 0, client: 1, path: '/file-3' };
    const before = await clients.sendTo('127.0.0.1', request);
    expect(await origin.remote.change('/file-3')).toBe(2);
    const after = await clients.sendTo('127.0.0.1', request);
    expect([before.version, after.version]).toEqual([1, 2]);
    expect(after.hash).toBe(expected.hash('/file-3', 2));
    expect(before.hash).not.toBe(after.hash);
    await expect(origin.remote.change('/nothing')).rejects.toThrow('has no /nothing');
  });

  it('receive a file only after it is published', async () => {
    const { clients } = await clientsFor([]);
    const request = { at: 0, region: 0, client: 1, path: '/later' };
    expect((await clients.sendTo('127.0.0.1', request)).status).toBe(404);
    await origin.remote.begin(1_000);
    expect((await clients.sendTo('127.0.0.1', request)).status).toBe(200);
  });

  it('try the next name server after a timeout, and report failures as results', async () => {
    const silent = await nameServer(undefined, 0);
    const dns = await nameServer('127.0.0.1', 0);
    closing.push(silent.close, dns.close);
    const { clients } = await clientsFor([silent.server, dns.server]);
    const answered = await clients.send({ at: 0, region: 0, client: 5, path: '/file-1' });
    expect(answered.status).toBe(200);

    const { clients: lost } = await clientsFor([silent.server]);
    expect(await lost.send({ at: 0, region: 0, client: 5, path: '/file-1' })).toMatchObject({
      status: 0,
      error: 'PEER_TIMEOUT',
    });
    const refused = await clients.sendTo('127.0.0.99', { at: 0, region: 0, client: 5, path: '/file-1' });
    expect(refused).toMatchObject({ status: 0, error: 'ECONNREFUSED' });
  });
});

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { get as httpGet, type IncomingMessage } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { type Daemon, http, startDaemon, until } from '../e2e/daemon.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';

const RULES = `[
  { name = "crawlers", header = ["user-agent=*bot*"], rate = "12/d" },
  { name = "metered", header = ["user-agent=metered"], volume = "1200kB/d", speed = "1GiB/s", concurrency = 1 },
  { name = "slow", header = ["user-agent=slow"], speed = "1kB/s", concurrency = 2, volume = "1MiB/d" },
  { path = ["/passed*"], bypass = true },
]`;

describe('The limits of rules on HTTP threads', () => {
  const origin = new FileOrigin();
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  let pop: Daemon;
  let clients = 1;
  const newClient = () => `127.0.0.${++clients}`;
  const get = (path: string, agent: string, localAddress: string) =>
    http({ url: pop.ready.http + path, headers: { 'user-agent': agent }, localAddress });

  /** Begins a download that lasts until the end of the test. */
  async function begin(path: string, localAddress: string, range?: string): Promise<IncomingMessage> {
    const headers = { 'user-agent': 'slow', ...(range && { range }) };
    const request = httpGet(pop.ready.http + path, { headers, localAddress, agent: false });
    onTestFinished(() => void request.destroy());
    const [response] = await once(request, 'response');
    return response.on('error', () => undefined).resume();
  }

  beforeAll(async () => {
    origin.isStreaming = true;
    origin.put('/small', Buffer.alloc(100_000));
    origin.put('/large', Buffer.alloc(300_000));
    origin.put('/passed', Buffer.alloc(200_000));
    const config = join(directory, 'presage.toml');
    const site = `[[sites]]\nid = "www"\nhosts = ["*"]\norigin = "${await origin.listen()}"`;
    writeFileSync(config, `${site}\nrules = ${RULES}`);
    pop = await startDaemon(join(directory, 'data'), ['--config', config, '--http-threads', '2']);
  });

  afterAll(async () => {
    await pop.stop('SIGKILL');
    origin.close();
    rmSync(directory, { recursive: true, force: true });
  });

  it.each([
    ['/small', 'a bot', 12, 'crawlers'],
    ['/large', 'a bot', 12, 'crawlers'],
    ['/passed', 'a bot', 12, 'crawlers'],
    ['/small', 'metered', 12, 'metered'],
    ['/large', 'metered', 4, 'metered'],
    ['/passed', 'metered', 6, 'metered'],
  ])('count each request for %s by %s once, whoever serves it', async (path, agent, allowed, rule) => {
    const from = newClient();
    const statuses = [];
    for (let request = 0; request < 15; request += 1) statuses.push((await get(path, agent, from)).status);
    expect(statuses).toEqual([...Array(allowed).fill(200), ...Array(15 - allowed).fill(429)]);
    const { headers } = await get(path, agent, from);
    expect(Number(headers['retry-after'])).toBeGreaterThan(1);
    expect(headers['cache-status']).toContain(`detail=${rule}`);
    expect((await get(path, 'a browser', from)).status).toBe(200);
  });

  it('let a running download finish above the volume', async () => {
    const [from, file] = [newClient(), origin.put('/film', randomBytes(10 * MIB))];
    expect((await get('/film', 'metered', from)).body.equals(file)).toBe(true);
    expect((await get('/small', 'metered', from)).status).toBe(429);
  });

  it('free the place of a client that leaves, and count only what it has got', async () => {
    const from = newClient();
    origin.put('/left', Buffer.alloc(4 * MIB));
    const [first] = [await begin('/left', from), await begin('/left', from)];
    expect((await begin('/left', from)).statusCode).toBe(429);
    first.destroy();
    await until('a free place', async () => (await begin('/left', from)).statusCode === 200);
  });

  it('free the place of a client that leaves while the origin is silent', async () => {
    const localAddress = newClient();
    origin.put('/stalled', Buffer.alloc(500_000));
    origin.stallsAt = 1;
    onTestFinished(() => {
      origin.stallsAt = Number.POSITIVE_INFINITY;
    });
    const options = { headers: { 'user-agent': 'metered' }, localAddress, agent: false };
    const [response] = await once(httpGet(`${pop.ready.http}/stalled`, options), 'response');
    for await (const _ of response) if (response.socket.bytesRead > 64 * 1024) break;
    const isFree = async () => (await get('/nowhere', 'metered', localAddress)).status === 404;
    await until('a free place', isFree, 20_000);
  });

  it('fetch slices at the pace of a slowed client, and a file in one piece at full speed', async () => {
    const sentOf = (path: string) =>
      origin.sent.reduce((sum, one) => sum + (one.path === path ? one.end - one.start : 0), 0);
    for (const path of ['/sliced', '/range', '/whole']) origin.put(path, Buffer.alloc(66 * MIB));
    await begin('/sliced', newClient());
    await begin('/range', newClient(), `bytes=${MIB + 7}-${64 * MIB + 7}`);
    origin.fields = { 'accept-ranges': undefined };
    const response = await begin('/whole', newClient());
    await until('the end of the response', () => sentOf('/whole') === 66 * MIB);
    expect(response.complete).toBe(false);
    // The buffers of the kernel take some more than the PoP has read.
    expect(Math.max(sentOf('/sliced'), sentOf('/range'))).toBeLessThan(24 * MIB);
  });
});

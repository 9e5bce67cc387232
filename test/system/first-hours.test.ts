import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { METHODS, type Result } from '../../node/admin/rpc/methods/methods.ts';
import { type Daemon, http, scratch, startDaemon } from '../e2e/daemon.ts';
import { freePort } from '../support/ports.ts';

/** Sends the first segment of the path as Cache-Control. */
const origin = createServer(({ url = '' }, response) => {
  response.setHeader('cache-control', url.split('/')[1] ?? '').end('hello');
});
const multicastDns = createSocket('udp4');
const directory = scratch(afterAll);
let address: string;
let daemon: Daemon;

beforeAll(async () => {
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  address = `127.0.0.1:${(origin.address() as AddressInfo).port}`;
  // If this fails, another program has the port, which serves the test just as well.
  await once(multicastDns.bind(5353, '127.0.0.1'), 'listening').catch(() => undefined);
  vi.stubEnv('PRESAGE_DNS_LISTEN', '');
  // Warming would bring a purged response back.
  daemon = await startDaemon(directory, ['--origin', `http://${address}`, '--http-warm', 'off']);
});
afterAll(async () => {
  await daemon.stop('SIGKILL');
  multicastDns.close();
  origin.close();
});

describe("An operator's first hours", () => {
  it('the daemon starts although another program uses port 5353', () => {
    expect(daemon.ready.dns).toMatch(/^127.0.0.1:(?!5353$)/);
  });

  it.each([
    ['--http', 'http.listen'],
    ['--dns', 'dns.listen'],
  ])('the error for a taken port names the port, %s and %s', async (flag, key) => {
    const message = new RegExp(`port ${address.split(':')[1]} .*another program.* ${key} \\(${flag}\\)`);
    await expect(startDaemon(scratch(onTestFinished), [flag, address])).rejects.toThrow(message);
  });

  it.each([
    ['/no-store/', 'no-store'],
    ['/private/', 'says private'],
    ['/no-transform/', 'no freshness'],
    ['/max-age=600/?user=1', 'a client requested it'],
  ])('explain starts with the reason for %s', async (path, reason) => {
    const resource = daemon.ready.http + path;
    await http({ url: resource });
    const text = METHODS.explain.print?.(await daemon.rpc('explain', { resource }));
    expect(text?.split('\n')[0]).toContain(reason);
  });

  it('explain keeps the facts of the decision for a URL without a forecast', async () => {
    const facts = async () => {
      const { steps } = await daemon.rpc<Result<'explain'>>('explain', {
        resource: `${daemon.ready.http}/never`,
      });
      return steps.flatMap((step) => Object.keys(step.facts));
    };
    await expect
      .poll(facts, { timeout: 120_000 })
      .toEqual(expect.arrayContaining(['height', 'hash', 'weight']));
  });

  it('trending says how long it still learns', async () => {
    expect(METHODS.trending.print?.(await daemon.rpc('trending'))).toMatch(/^learning, 1\d minutes left$/);
  });

  it('status, tag and explain agree before and after a purge', async () => {
    const resource = `${daemon.ready.http}/max-age=600/page`;
    const views = async () => [
      (await daemon.rpc<Result<'status'>>('status')).storage.replicas > 0,
      (await daemon.rpc<Result<'tag'>>('tag', { resource })).replication === 'held',
      (await daemon.rpc<Result<'explain'>>('explain', { resource })).answer.startsWith('It is here'),
    ];
    await http({ url: resource });
    await expect.poll(views).toEqual([true, true, true]);
    await daemon.rpc('purge', { prefix: `${daemon.ready.http}/` });
    expect(await views()).toEqual([false, false, false]);
  });
});

import { execFileSync } from 'node:child_process';
import type { LookupAddress } from 'node:dns';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import { OriginDialer } from '../../../../node/http/origins/dialer.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import { type Io, systemIo } from '../../../../node/platform/io.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { freePort } from '../../../support/ports.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';
import { hasLoopbackNetwork } from '../../../support/system.ts';

const [OLD, NEW] = ['127.0.0.1', '127.0.0.2'];
const answers = (address: string) => async (): Promise<LookupAddress[]> => [{ address, family: 4 }];
const fails = (code: string) => () => Promise.reject(Object.assign(new Error(code), { code }));
const silent = () => new Promise<never>(() => undefined);

/** Returns an origin at two addresses that keeps no connection, and a resolver that has answered once. */
async function begin() {
  const port = await freePort();
  const [old] = await Promise.all(
    [OLD, NEW].map(async (address) => {
      const server = createServer((_, response) => response.setHeader('connection', 'close').end(address));
      onTestFinished(() => void server.close());
      await once(server.listen(port, address), 'listening');
      return server;
    }),
  );
  const resolver = { answer: answers(OLD), lookups: 0, skippedMs: 0 };
  const io: Io = {
    ...systemIo,
    now: () => resolver.skippedMs,
    lookup() {
      resolver.lookups += 1;
      return resolver.answer();
    },
  };
  const deps = { clock: systemClock, log: silentLog, metrics: new CountingMetrics(), io };
  const client = createOrigin({ connectTimeoutMs: 60_000 }, deps);
  onTestFinished(() => client.close());
  const site = { id: 'test', origin: `http://origin.test:${port}` } as Site;
  const get = () => {
    resolver.skippedMs += 1_000;
    return client.fetch({ site, method: 'GET', path: '/', host: 'a.test', headers: [] }).then(
      ({ body }) => text(body),
      ({ code }) => code,
    );
  };
  expect(await get()).toBe(OLD);
  return { resolver, get, old: old!, io, client, url: site.origin };
}

describe.runIf(hasLoopbackNetwork())('An origin whose resolver', () => {
  it.each([
    ['is silent', silent],
    ['fails', fails('EAI_AGAIN')],
  ])('%s keeps its address until there is another', async (_, answer) => {
    const { resolver, get } = await begin();
    resolver.answer = answer;
    expect([await get(), await get()]).toEqual([OLD, OLD]);
    resolver.answer = answers(NEW);
    expect(await get()).toBe(NEW);
  });

  it('has said that its name is gone is not dialed again', async () => {
    const { resolver, get } = await begin();
    for (const code of ['ENOTFOUND', 'EAI_AGAIN']) {
      resolver.answer = fails(code);
      expect(await get()).toBe('ORIGIN_UNREACHABLE');
    }
  });

  it('answers late is reached at its new address, if the old one refuses', async () => {
    const { resolver, get, old, io } = await begin();
    old.close();
    const late = Promise.withResolvers<void>();
    resolver.answer = () => late.promise.then(answers(NEW));
    io.connect = (address, port) => systemIo.connect(address, port).once('close', () => late.resolve());
    expect(await get()).toBe(NEW);
  });

  it('stays silent causes ever fewer lookups', async () => {
    const { resolver, get } = await begin();
    resolver.answer = silent;
    for (let second = 0; second < 16; second += 1) expect(await get()).toBe(OLD);
    expect(resolver.lookups).toBe(1 + 5);
  });

  it('fails must still have a public address, if only a redirect has named it', async () => {
    const { resolver, io, url } = await begin();
    resolver.answer = fails('EAI_AGAIN');
    const dialed = new OriginDialer({ url, named: 'unlisted' }, 60_000, io).dial('http/1.1');
    await expect(dialed).rejects.toMatchObject({ code: 'ORIGIN_REDIRECT' });
  });

  it('has never answered is left to another thread, until it does', async () => {
    const { client } = await begin();
    expect(client.canDial('http://other.test')).toBe(false);
    await expect.poll(() => client.canDial('http://other.test')).toBe(true);
  });
});

it('A connection gets its time also if the process stands still meanwhile', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const url = `http://localhost:${(server.address() as AddressInfo).port}`;
  const dialed = new OriginDialer({ url }, 1_500, systemIo).dial('http/1.1');
  execFileSync('sleep', ['1.6']);
  expect((await dialed).destroy().destroyed).toBe(true);
});

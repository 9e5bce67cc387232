import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { signatureOf } from '../../../node/ingest/signals/webhook.ts';
import { freePort } from '../../support/ports.ts';
import { http, scratch, startDaemon, until } from '../daemon.ts';
import { startOrigin, type TestOrigin } from '../origin.ts';

let origin: TestOrigin;
beforeAll(async () => {
  origin = await startOrigin();
});
afterAll(() => origin.close());

const SECRET = 'a secret of some length';

describe('Signal sources', () => {
  it('accept signals from Mastodon, the webhook and RPC, and track their outcomes', async () => {
    let trends: unknown[] = [];
    const mastodon = createServer((_, response) => {
      response.setHeader('content-type', 'application/json');
      response.end(JSON.stringify(trends));
    });
    await once(mastodon.listen(await freePort(), '127.0.0.1'), 'listening');
    onTestFinished(() => {
      mastodon.closeAllConnections();
      mastodon.close();
    });
    const directory = scratch(onTestFinished);
    const secret = `${directory}.secret`;
    await writeFile(secret, SECRET);
    const hook = await freePort();
    const flags = [
      ...['--origin', origin.url, '--epoch-length', '1s'],
      ...['--signals-mastodon', `http://127.0.0.1:${(mastodon.address() as AddressInfo).port}`],
      ...['--signals-webhook-listen', `127.0.0.1:${hook}`, '--signals-webhook-secret', secret],
    ];
    trends = [{ url: 'https://elsewhere.example/', history: [{ accounts: '7' }] }];
    const daemon = await startDaemon(directory, flags);
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    const url = `${daemon.ready.http}/films/a.mp4`;
    // A wildcard site accepts signals only for resources that clients have requested.
    expect(
      await daemon.rpc<Result<'signal'>>('signal', { url }).catch((error: unknown) => error),
    ).toBeInstanceOf(Error);
    expect((await http({ url })).status).toBe(200);
    expect(await daemon.rpc<Result<'signal'>>('signal', { url, strength: 4 })).toMatchObject({ taken: true });
    expect(await daemon.rpc<Result<'signal'>>('signal', { url, strength: 4 })).toMatchObject({
      taken: false,
      reason: 'repeated',
    });
    const body = JSON.stringify({ url, strength: 2 });
    const timestamp = String(Math.floor(Date.now() / 1000));
    const call = (signature: string) =>
      fetch(`http://127.0.0.1:${hook}/signal`, {
        method: 'POST',
        body,
        headers: { 'x-presage-timestamp': timestamp, 'x-presage-signature': signature },
      });
    expect((await call('sha256=no')).status).toBe(401);
    expect((await call(signatureOf(Buffer.from(SECRET), timestamp, Buffer.from(body)))).status).toBe(202);
    await until('all sources are seen', async () => {
      const { signals } = await daemon.rpc<Result<'status'>>('status');
      return signals.length === 3 && signals.every(({ state }) => state !== 'waiting');
    });
    const { signals } = await daemon.rpc<Result<'status'>>('status');
    expect(
      signals.map(({ source, state, taken, refused }) => [source.split(':')[0], state, taken, refused]),
    ).toEqual([
      ['mastodon', 'connected', 0, 1],
      ['rpc', 'listening', 1, 0],
      ['webhook', 'listening', 1, 0],
    ]);
    await until('the planner tracks the signals', async () => {
      const accuracy = await daemon.rpc<Result<'accuracy'>>('accuracy');
      return (
        accuracy.signals.length === 2 &&
        accuracy.signals.every(({ open, trust }) => open === 1 && trust === 0)
      );
    });
    expect(await daemon.stop()).toBe(0);
  });

  it('refuse to start a webhook without a secret', async () => {
    const flags = ['--origin', origin.url, '--signals-webhook-listen', '127.0.0.1:1'];
    await expect(startDaemon(scratch(onTestFinished), flags)).rejects.toThrow(/signals\.webhook\.secret/);
  });
});

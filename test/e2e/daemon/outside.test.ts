import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { presage } from '../../support/command.ts';
import { freePort } from '../../support/ports.ts';
import { installed } from '../../support/programs.ts';
import { selfSigned } from '../../support/self-signed.ts';
import { http, scratch, startDaemon } from '../daemon.ts';
import { startOrigin } from '../origin.ts';

async function start(...flags: string[]) {
  const pop = await startDaemon(scratch(onTestFinished), flags);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  return { ...pop, get: (path: string, headers = {}) => http({ url: `${pop.ready.http}${path}`, headers }) };
}

describe('A standalone PoP', () => {
  it('finds a loop by its id, and not by a name that another PoP has too', async () => {
    const [origin, port] = [await startOrigin(), await freePort()];
    onTestFinished(() => origin.close());
    const back = await start('--name', 'fra1', '--origin', origin.url, '--http', `127.0.0.1:${port}`);
    const front = await start('--name', 'fra1', '--origin', String(back.ready.http));
    expect((await front.get('/a')).status).toBe(200);
    expect((await front.get('/b', { 'cdn-loop': 'presage; pop=fra1' })).status).toBe(200);
    await back.stop('SIGKILL');
    await start('--name', 'fra1', '--origin', String(front.ready.http), '--http', `127.0.0.1:${port}`);
    expect((await front.get('/c')).status).toBe(508);
  });

  // Other systems have their store elsewhere than OpenSSL.
  it.runIf(process.platform === 'linux' && installed('openssl'))(
    "trusts an origin whose authority is only in the system's store",
    async () => {
      const { certificate, key } = selfSigned(scratch(onTestFinished));
      const pair = { cert: readFileSync(certificate), key: readFileSync(key) };
      const origin = createServer(pair, (_, response) => response.end()).listen(
        await freePort(),
        '127.0.0.1',
      );
      onTestFinished(() => void origin.close());
      await once(origin, 'listening');
      const flags = ['--origin', `https://127.0.0.1:${(origin.address() as AddressInfo).port}`];
      expect((await (await start(...flags)).get('/')).status).toBe(502);
      vi.stubEnv('SSL_CERT_FILE', certificate);
      onTestFinished(() => void vi.unstubAllEnvs());
      const pop = await start(...flags);
      expect((await pop.get('/')).status).toBe(200);
      // A thread passes this request on by itself.
      expect((await http({ url: `${pop.ready.http}/form`, method: 'POST' })).status).toBe(200);
    },
  );

  it('makes a dead origin the exit code of `status`, but only with --check', async () => {
    const origin = await startOrigin();
    const pop = await start('--origin', origin.url);
    const codeOf = async (...args: string[]) => (await presage([...args, '--data-dir', pop.dataDir])).code;
    await pop.get('/a');
    expect(await codeOf('status', '--check')).toBe(0);
    await origin.close();
    await expect.poll(() => pop.get('/b').then(() => codeOf('status', '--check'))).toBe(1);
    await expect.poll(() => codeOf('overview', '--check')).toBe(1);
    expect(await codeOf('status')).toBe(0);
    expect((await presage(['sites', '--data-dir', pop.dataDir])).out).toContain('fails at');
  });
});

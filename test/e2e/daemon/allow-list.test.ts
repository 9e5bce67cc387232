import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { startOrigin } from '../../integration/http/origin.ts';
import { serveFile } from '../../support/served-file.ts';
import { http, PRESAGE, scratch, startDaemon } from '../daemon.ts';

const [OFFICE, STRANGER] = ['192.0.2.1', '203.0.113.9'];

it('preloads under a preset only what the origin gives to strangers, whoever came first', async () => {
  const origin = await startOrigin((request, response) => {
    // The PoP is in the allowed network too.
    request.headers['x-forwarded-for'] ??= OFFICE;
    return serveFile(
      { body: 'a', ...(request.url?.includes('internal') && { allowed: [OFFICE] }) },
      request,
      response,
    );
  });
  onTestFinished(() => origin.close());
  const flags = ['--origin', origin.url, '--preset', 'static', '--http-trusted', '127.0.0.1/32'];
  const daemon = await startDaemon(scratch(onTestFinished), flags);
  onTestFinished(async () => void (await daemon.stop('SIGKILL')));
  const get = (address: string, path: string) =>
    http({ url: daemon.ready.http + path, headers: { host: 'files.test', 'x-forwarded-for': address } });
  const preload = (path: string) => {
    const args = [PRESAGE, 'preload', '-', '--wait', '--data-dir', daemon.dataDir];
    const running = promisify(execFile)(process.execPath, args);
    running.child.stdin?.end(`http://files.test${path}\n`);
    return running.catch((failure) => failure).then(({ stdout, stderr }) => stdout + stderr);
  };

  for (const path of ['/internal/read.zip', '/read.zip']) expect((await get(OFFICE, path)).status).toBe(200);
  for (const path of ['/internal/read.zip', '/internal/new.zip']) {
    expect(await preload(path)).toContain('set `ownAddress`');
    expect([(await get(STRANGER, path)).status, (await get(OFFICE, path)).status]).toEqual([403, 200]);
  }
  expect(await preload('/read.zip')).toContain('confirmed');
  expect((await get(STRANGER, '/read.zip')).headers['cache-status']).toContain('; hit');
});

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';
import { selfSigned } from '../support/self-signed.ts';

const read = (path: string) => readFileSync(join(import.meta.dirname, '../..', path), 'utf8');
const run = promisify(execFile);

/** Runs the example with other ports and paths. Returns its port. */
async function startCaddy(directory: string, upstream: string): Promise<number> {
  const port = await freePort();
  const config = read('node/examples/http3/Caddyfile')
    .replace('auto_https', 'admin off\ndefault_bind 127.0.0.1\nauto_https')
    .replace(':443', `:${port}`)
    .replace('127.0.0.1:8080', upstream)
    .replaceAll('/etc/presage', directory);
  selfSigned(directory);
  writeFileSync(join(directory, 'Caddyfile'), config);
  const caddy = spawn('caddy', ['run'], { cwd: directory, env: { PATH: process.env.PATH, HOME: directory } });
  onTestFinished(async () => {
    if (caddy.kill('SIGKILL')) await once(caddy, 'exit');
  });
  let log = '';
  caddy.stderr.on('data', (data) => {
    log += data;
  });
  await until('Caddy is ready', () => {
    expect(caddy.exitCode, log).toBeNull();
    return log.includes('serving initial configuration');
  });
  return port;
}

it('the example for HTTP/3 serves a miss, a hit, and new content after a purge', async ({ skip }) => {
  skip(!installed('caddy', 'gtlsclient', 'openssl', 'curl'));
  const directory = scratch(onTestFinished);
  let content = 'old '.repeat(10_000);
  const origin = await startOrigin((_request, response) => {
    response.setHeader('cache-control', 'max-age=600').end(content);
  });
  onTestFinished(origin.close);
  const [, settings = ''] = /## HTTP\/3.*?```toml(.*?)```/s.exec(read('docs/guides/https.md')) ?? [];
  writeFileSync(join(directory, 'presage.toml'), settings.replace(/\/\/[\d.]*:\d+/g, '//127.0.0.1:0'));
  vi.stubEnv('PRESAGE_CONFIG', join(directory, 'presage.toml'));
  const daemon = await startDaemon(join(directory, 'data'), [
    '--origin',
    origin.url,
    '--http-https-redirect',
    'on',
  ]);
  onTestFinished(async () => void (await daemon.stop('SIGKILL')));
  const port = await startCaddy(directory, daemon.ready.http?.split(',')[1] ?? '');
  const url = `https://localhost:${port}/file`;
  /** Checks the body, and returns the client's log. This client speaks only HTTP/3. */
  const get = async () => {
    const options = [
      '--exit-on-all-streams-close',
      '--no-quic-dump',
      '--no-http-dump',
      `--download=${directory}`,
    ];
    const { stderr } = await run('gtlsclient', [...options, '127.0.0.1', String(port), url]);
    expect(readFileSync(join(directory, 'file'), 'utf8')).toBe(content);
    return stderr;
  };

  expect(await get()).toMatch(/cache-status: .*fwd=uri-miss/);
  await expect.poll(get).toMatch(/cache-status: .*; hit/);
  expect(origin.seen[0]?.headers['x-forwarded-proto']).toBe('https');
  content = 'new';
  await daemon.rpc('purge', { url });
  await get();
  expect((await run('curl', ['-skI', '--noproxy', '*', url])).stdout).toContain(`alt-svc: h3=":${port}"`);
});

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { http, PRESAGE, scratch, startDaemon, until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { scriptOf } from './page.ts';

const root = resolve(import.meta.dirname, '../../..');
const SECTIONS = ['An origin that is down', 'A full disk'];

it('runs the runbooks of a standalone PoP as written', async () => {
  const origin = createServer((_request, response) =>
    response.writeHead(200, { 'cache-control': 's-maxage=1' }).end('page'),
  ).listen(await freePort(), '127.0.0.1');
  await once(origin, 'listening');
  const [dataDir, file] = [scratch(onTestFinished), join(scratch(onTestFinished), 'presage.toml')];
  const url = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
  const site = `[[sites]]\nid = "www"\nhosts = ["www.example.net"]\norigin = "${url}"\n`;
  writeFileSync(file, site);
  const daemon = await startDaemon(dataDir, ['--config', file]);
  onTestFinished(async () => void (await daemon.stop('SIGKILL')));
  const get = () => http({ url: `${daemon.ready.http}/`, headers: { host: 'www.example.net' } });
  await get();
  origin.close().closeAllConnections();
  await until('the page has expired', async () => (await get()).status === 502);
  await get();
  writeFileSync(file, `${site}staleIfError = "3d"\n`);

  const page = readFileSync(join(root, 'docs/guides/troubleshooting.md'), 'utf8')
    .split(/^## /m)
    .filter((section) => SECTIONS.some((title) => section.startsWith(title)))
    .join('')
    .replaceAll('http://127.0.0.1:8080', String(daemon.ready.http))
    .replaceAll('/var/lib/presage', dataDir);
  const programs = [
    `presage() { "${process.execPath}" "${PRESAGE}" "$@" --data-dir "${dataDir}"; }`,
    `systemctl() { kill -HUP ${daemon.process.pid}; }`,
  ];
  const { stdout } = await promisify(execFile)('bash', ['-c', [...programs, scriptOf(page)].join('\n')]);
  expect(stdout).toMatch(/^disk /);
});

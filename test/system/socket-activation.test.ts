import { spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { awaitReady, http, PRESAGE, scratch, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

it.skipIf(!installed('systemd-socket-activate'))(
  'A request that waits at a socket of systemd is served by the threads of an upgraded PoP',
  async () => {
    const [origin, port, dataDir] = [await startOrigin(), await freePort(), scratch(onTestFinished)];
    onTestFinished(() => origin.close());
    // Without format.json, the start tries all ports before it changes anything.
    mkdirSync(join(dataDir, 'db'));
    const address = `127.0.0.1:${port}`;
    const flags = ['--data-dir', dataDir, '--origin', origin.url, '--http', address, '--dns', 'off'];
    const child = spawn(
      'systemd-socket-activate',
      ['--listen', address, process.execPath, PRESAGE, 'start', ...flags, '--http-threads', '2'],
      { stdio: ['ignore', 'pipe', 'pipe'] },
    );
    onTestFinished(() => void child.kill('SIGKILL'));
    let logged = '';
    child.stderr.on('data', (chunk) => {
      logged += chunk;
    });
    const starting = awaitReady(child, dataDir);
    await until('systemd listens', () => logged.includes('Listening on'));
    const [response, daemon] = await Promise.all([http({ url: `http://${address}/page` }), starting]);
    expect([response.status, daemon.ready.http]).toEqual([200, `http://${address}`]);
    await daemon.stop();
    expect(child.exitCode).toBe(0);
  },
);

import { appendFileSync, existsSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { http, scratch, startDaemon, until } from '../../e2e/daemon.ts';
import { elapse } from '../../support/real-time.ts';

it('a daemon counts 10,000 log lines per second across a rotation', async () => {
  const directory = scratch(onTestFinished);
  const log = join(directory, 'hits.log');
  writeFileSync(log, '');
  const daemon = await startDaemon(directory, [
    ...['--origin', 'http://127.0.0.1:1', '--http-trusted', '127.0.0.1'],
    ...['--front-kind', 'lease', '--front-address', '127.0.0.1:1', '--front-log', log],
  ]);
  onTestFinished(async () => void (await daemon.stop('SIGKILL')));
  await until('the daemon follows the log', () => existsSync(join(directory, 'front-log.json')));
  const startedAt = Date.now();
  const line = (at: number) => `presage-hit ${Date.now() / 1000} 10.0.${at}.1 GET 200 9 a.example /${at}\n`;
  for (let step = 1; step <= 50; step++) {
    if (step === 25) renameSync(log, `${log}.1`);
    appendFileSync(log, Array.from({ length: 1_000 }, (_, at) => line(at % 100)).join(''));
    await elapse(startedAt + 100 * step - Date.now(), 'pace');
  }
  const metrics = async () =>
    (await http({ socketPath: join(directory, 'rpc.sock'), path: '/metrics' })).text;
  await expect.poll(metrics, { interval: 500, timeout: 200_000 }).toContain('{outcome="counted"} 50000\n');
});

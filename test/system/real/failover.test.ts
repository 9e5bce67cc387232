import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { http, startDaemon, until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { elapse } from '../../support/real-time.ts';
import { startNginx } from './programs/nginx.ts';
import { Stage, writeFiles } from './stage.ts';

/** How long the load continues once the origin is skipped, ms. That includes its trials. */
const SKIPPED_MS = 35_000;
const CLIENTS = 8;
/** It also applies to the second origin, which a busy machine may stall for seconds. */
const ORIGIN_TIMEOUT = '10s';
const FILES = { small: randomBytes(4_000), large: randomBytes(1_000_000) };

/** A standalone PoP in front of two nginx with the same files. Each names its worker in a header. */
async function start(stage: Stage) {
  const root = stage.folder('files');
  writeFiles(root, FILES);
  const server = `root ${root}; add_header x-worker $pid;`;
  const origins = [await startNginx(stage, server), await startNginx(stage, server)].map(
    (port) => `http://127.0.0.1:${port}`,
  );
  const directory = stage.folder('pop');
  const site = `id = "main"\nhosts = ["*"]\norigin = ${JSON.stringify(origins)}\noriginTimeout = "${ORIGIN_TIMEOUT}"`;
  writeFiles(directory, { 'presage.toml': `[[sites]]\n${site}\n` });
  const pop = await startDaemon(join(directory, 'data'), ['--config', join(directory, 'presage.toml')]);
  stage.defer(() => pop.stop('SIGKILL'));
  const worker = Number((await http({ url: `${origins[0]}/small` })).headers['x-worker']);
  const master = Number(/^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${worker}/status`, 'utf8'))?.[1]);
  return { pop, first: origins[0], master, worker };
}

describe.runIf(installed('nginx'))('Two origins under load', () => {
  it.each(['SIGKILL', 'SIGSTOP'] as const)(
    'serve every client while the first gets %s',
    async (signal) => {
      const stage = new Stage();
      onTestFinished(() => stage.close());
      const { pop, first, master, worker } = await start(stage);
      const served: { startedAt: number; by: number; isRight: boolean }[] = [];
      let [sent, isOver] = [0, false];
      const clients = Array.from({ length: CLIENTS }, async () => {
        while (!isOver) {
          const name = ++sent % 10 === 0 ? 'large' : 'small';
          const startedAt = performance.now();
          const response = await http({ url: `${pop.ready.http}/${name}?${sent}` }).catch(() => undefined);
          const isRight = response?.status === 200 && response.body.equals(FILES[name]);
          served.push({
            startedAt,
            by: Number(response?.headers['x-worker']),
            isRight,
          });
        }
      });
      stage.defer(() => {
        isOver = true;
      });
      const problems = async () => (await pop.rpc<{ lacks: string[] }>('status')).lacks.join();

      await until('the load runs', () => served.length > 100);
      for (const pid of [master, worker]) process.kill(pid, signal);
      const thaw = () => signal === 'SIGSTOP' && [master, worker].map((pid) => process.kill(pid, 'SIGCONT'));
      stage.defer(thaw);
      await until('the origin is skipped', async () =>
        (await problems()).includes(`origin ${first} is skipped`),
      );
      const skippedAt = performance.now();
      await elapse(SKIPPED_MS, 'pace');
      await until('a later request is served', () => served.some(({ startedAt }) => startedAt > skippedAt));
      if (thaw()) await until('the origin is used again', () => served.at(-1)?.by === worker);
      isOver = true;
      await Promise.all(clients);

      expect(served.filter(({ isRight }) => !isRight)).toEqual([]);
    },
    180_000,
  );
});

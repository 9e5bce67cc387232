import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { afterEach, expect, it } from 'vitest';
import { http, PRESAGE, startDaemon, until } from '../../../e2e/daemon.ts';
import { presage } from '../../../support/command.ts';
import { FileOrigin, MIB } from '../../../support/file-origin.ts';
import { available } from '../../../support/programs.ts';
import { elapse } from '../../../support/real-time.ts';
import { Stage } from '../stage.ts';

const stage = new Stage();
afterEach(() => stage.close());

async function start(origin: string, ...flags: string[]) {
  const pop = await startDaemon(stage.folder('data'), ['--origin', origin, ...flags]);
  stage.defer(() => pop.stop('SIGKILL'));
  return pop;
}

it("stores a package that comes with Cloudflare's cookie, but not one with another", async () => {
  const origin = new FileOrigin();
  stage.defer(() => origin.close());
  const pop = await start(await origin.listen(), '--preset', 'conda');
  const twice = async (path: string, cookie: string) => {
    origin.put(path, randomBytes(1_000));
    origin.fields = { 'set-cookie': `${cookie}; Path=/; HttpOnly` };
    await http({ url: pop.ready.http + path });
    return (await http({ url: pop.ready.http + path, headers: { cookie } })).headers;
  };
  const second = await twice('/noarch/a.conda', '__cf_bm=x1');
  expect(second['cache-status']).toContain('; hit');
  expect(second['set-cookie']).toBeUndefined();
  expect((await twice('/noarch/b.conda', 'CF_Authorization=x2'))['cache-status']).not.toContain('; hit');
});

it('says that the origin is too slow for the deadline of a preload', async () => {
  const size = 200 * MIB;
  const origin = createServer(async ({ method, headers }, response) => {
    const [, first = 0, last = size - 1] = /^bytes=(\d+)-(\d+)$/.exec(headers.range ?? '')?.map(Number) ?? [];
    response.writeHead(headers.range ? 206 : 200, {
      'cache-control': 'max-age=3600',
      etag: '"1"',
      'accept-ranges': 'bytes',
      'content-length': last - first + 1,
      ...(headers.range && { 'content-range': `bytes ${first}-${last}/${size}` }),
    });
    for (let at = first; method === 'GET' && at <= last && !response.destroyed; at += MIB / 8) {
      response.write(Buffer.alloc(Math.min(MIB / 8, last + 1 - at)));
      await elapse(30, 'pace');
    }
    response.end();
  });
  const pop = await start(`http://127.0.0.1:${await stage.listen(origin)}`);
  const args = ['preload', 'http://a.test/big.bin', '--at', '+20s', '--data-dir', pop.dataDir];
  const { out, err } = await presage(args);
  expect(out + err).toContain('the origin is too slow for the deadline');
});

it.runIf(available('root', process.getuid?.() === 0, 'run it as root'))(
  'ends as process 1 of a container on a SIGTERM before it is ready',
  async () => {
    const flags = ['--data-dir', stage.folder('data'), '--http', '127.0.0.1:0', '--dns', 'off'];
    const child = spawn(
      'unshare',
      ['--pid', '--fork', '--kill-child', process.execPath, PRESAGE, 'start', ...flags],
      {
        env: { PATH: process.env.PATH, PRESAGE_PORT: 'tcp://10.0.0.1:80', PRESAGE_SERVICE_HOST: '10.0.0.1' },
      },
    );
    stage.defer(() => child.kill('SIGKILL'));
    const exited = once(child, 'exit');
    const pidOf = () => Number(readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8'));
    await until(
      'the PoP has begun to load',
      () =>
        pidOf() > 0 &&
        Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pidOf()}/status`, 'utf8'))?.[1]) > 90_000,
    );
    process.kill(pidOf(), 'SIGTERM');
    expect((await exited)[0]).toBe(0);
  },
  60_000,
);

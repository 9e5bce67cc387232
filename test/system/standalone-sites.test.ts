import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { http, PRESAGE, scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';

const site = (id: string, origin: string) =>
  `[[sites]]\nid = "${id}"\nhosts = ["${id}.test"]\norigin = "${origin}"\n`;

it('serves the sites of presage.toml, reloads them on SIGHUP, and keeps them if the file is wrong', async () => {
  const [first, second] = [await startOrigin(), await startOrigin()];
  onTestFinished(async () => void (await Promise.all([first.close(), second.close()])));
  const directory = scratch(onTestFinished);
  const file = join(directory, 'presage.toml');
  writeFileSync(file, site('a', first.url) + site('b', second.url));
  const pop = await startDaemon(join(directory, 'data'), ['--config', file, '--http-threads', '2']);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));

  const get = (id: string, path = '/text') =>
    http({ url: pop.ready.http + path, headers: { host: `${id}.test` } });
  const statuses = () => Promise.all(['a', 'b', 'c'].map(async (id) => (await get(id)).status));
  const problems = async () => (await pop.rpc<{ lacks: string[] }>('status')).lacks;
  const reload = (toml: string) => {
    writeFileSync(file, toml);
    pop.process.kill('SIGHUP');
  };

  await get('a', '/one');
  await get('b', '/two');
  expect([[...first.asked.keys()], [...second.asked.keys()]]).toEqual([['/one'], ['/two']]);
  expect(await statuses()).toEqual([200, 200, 421]);
  await expect.poll(async () => (await get('b')).headers['cache-status']).toContain('; hit');

  reload(site('a', first.url) + site('c', second.url));
  await expect.poll(statuses).toEqual([200, 421, 200]);
  expect((await get('a')).headers['cache-status']).toContain('; hit');

  for (const [wrong, reason] of [
    [`${site('b', first.url)}orgin = "x"`, 'orgin'],
    ['[[sites', 'is not TOML'],
  ] as const) {
    reload(wrong);
    await expect.poll(problems).toEqual([expect.stringContaining(reason)]);
    expect(await statuses()).toEqual([200, 421, 200]);
  }

  reload(`dataDir = "data"\n${site('a', first.url)}private = true`);
  await expect.poll(async () => (await get('a')).status).toBe(401);
  const sign = [PRESAGE, 'sign', 'http://a.test/text', '--expires', '1h', '--config', file];
  const { pathname, search } = new URL(String(execFileSync(process.execPath, sign)));
  expect((await get('a', pathname + search)).status).toBe(200);

  reload(`origin = "${first.url}"`);
  await expect.poll(statuses).toEqual([200, 200, 200]);
  expect(await problems()).toEqual([]);
  expect(pop.log()).not.toContain('only after a restart');
});

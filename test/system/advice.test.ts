import { randomUUID } from 'node:crypto';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { METHODS, type Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { presage } from '../support/command.ts';

const PROBLEM = 'most requests for the site shop wait for the origin, because the origin states no lifetime';

it('names a site that stores nothing, and prints rules that store only what stays equal', async () => {
  const origin = await startOrigin(
    ({ url = '' }, response) =>
      void response
        .setHeader('content-type', url.includes('.png') ? 'image/png' : 'text/html')
        .end(url.includes('api') ? randomUUID() : url),
  );
  onTestFinished(() => origin.close());
  const directory = scratch(onTestFinished);
  const file = join(directory, 'presage.toml');
  writeFileSync(file, `dataDir = "data"\n[[sites]]\nid = "shop"\nhosts = ["*"]\norigin = "${origin.url}"\n`);
  const pop = await startDaemon(join(directory, 'data'), ['--config', file]);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  const run = async (...args: string[]) => (await presage([...args, '--config', file])).out;
  const isHit = async (path: string) =>
    /; hit/.test((await http({ url: pop.ready.http + path })).headers['cache-status']!);
  const paths = ['/about', '/images/logo.png', '/api/stock'];

  expect(await run('advise')).toContain('No requests yet');
  for (let round = 0; round < 7; round += 1) for (const path of paths) expect(await isHit(path)).toBe(false);
  expect(await run('status')).toContain(PROBLEM);
  expect(await run('status')).toMatch(/shop: 100.*% of the bytes have no lifetime/);
  expect(pop.log().match(/responses without a lifetime/g)).toHaveLength(1);
  expect(await run('doctor')).toContain(PROBLEM);
  await expect
    .poll(async () => JSON.stringify((await pop.rpc<Result<'overview'>>('overview')).problems))
    .toContain(PROBLEM);

  const [explanation, rules = ''] = (await run('advise')).split('Add to the site shop:');
  expect(explanation).toMatch(/no-lifetime +\/api\/\* +7 .* changed/);
  appendFileSync(file, rules);
  pop.process.kill('SIGHUP');
  await expect.poll(async () => (await pop.rpc<Result<'checks'>>('checks')).trials).not.toEqual([]);
  for (let round = 0; round < 105; round += 1) expect(await isHit('/about')).toBe(false);
  expect(await run('status')).toMatch(/rule-\d in shadow mode: (safe|early)\n.* it would have saved \d\d/);
  expect(await run('advise')).not.toContain('Add to the site');

  writeFileSync(file, readFileSync(file, 'utf8').replaceAll('trial = true', ''));
  pop.process.kill('SIGHUP');
  await expect.poll(() => Promise.all(paths.map(isHit))).toEqual([true, true, false]);
  for (const path of ['/token', '/token', '/about?a', '/about?a']) expect(await isHit(path)).toBe(false);
  const member = await http({ url: `${pop.ready.http}/about`, headers: { cookie: 'who=ann' } });
  expect(member.headers['cache-status']).toContain('fwd=bypass');
  expect(await run('status')).not.toContain(PROBLEM);
  await expect(pop.rpc('advise', { site: 'blog' })).rejects.toThrow('no site blog; expected one of shop');
});

it('leads from files that cookies cost a second fetch to a trial of stripCookies', async () => {
  const origin = await startOrigin(
    (_, response) => void response.setHeader('cache-control', 'max-age=600').end('image'),
  );
  onTestFinished(() => origin.close());
  const directory = scratch(onTestFinished);
  const pop = await startDaemon(directory, ['--origin', origin.url]);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  for (const cookie of ['theme=1', 'theme=2'])
    for (let file = 0; file < 12; file += 1)
      await http({ url: `${pop.ready.http}/img/${file}.png`, headers: { cookie } });

  const status = await pop.rpc<Result<'status'>>('status');
  expect(METHODS.status.print?.(status)).toContain(
    'a second fetch of 12 files, which `stripCookies = true` saves',
  );
  expect((await pop.rpc<Result<'advise'>>('advise')).sites[0]?.proposals).toMatchObject([
    { toml: '[[sites.rules]]\ntrial = true\npath = ["/img/*.png"]\nstripCookies = true' },
  ]);
});

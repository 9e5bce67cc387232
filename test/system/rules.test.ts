import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { presage } from '../support/command.ts';
import { isInstalled } from './fronts/programs.ts';
import { startRig } from './fronts/rig.ts';

const DANGEROUS = 'requestHeaders.cookie = "user=admin", ';
const RULES = `rules = [
  { name = "session", cookie = ["user"], bypass = true },
  { name = "pages", ${DANGEROUS}lifetime = "1h", key.cookies = [] },
]
`;

it('shares responses under a rule, and takes them back with it from peers, threads and disks', async () => {
  const origin = await startOrigin(({ headers }, response) => {
    response.writeHead(200, { etag: '"same"' }).end(`for ${headers.cookie ?? 'guests'}`);
  });
  onTestFinished(() => origin.close());
  const cluster = await startCluster(scratch(onTestFinished), 2, {
    origin: origin.url,
    charter: (toml) => toml + RULES,
    flags: () => ['--http-threads', '2'],
  });
  onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
  await cluster.meshed();
  const get = (index: number, path = '/', cookie?: string) =>
    http({
      url: cluster.pops[index]!.ready.http + path,
      headers: { host: 'www.example', ...(cookie && { cookie }) },
    });
  const status = async (index: number, path?: string) =>
    (await get(index, path)).headers['cache-status'] ?? '';

  const requests = [0, 0];
  for (const index of [0, 1]) {
    let sent = 0;
    // While the response is being stored, the detail does not name the rule.
    await until('the rule serves hits', async () => {
      requests[index] = ++sent;
      return (await status(index)).includes('; hit; detail=pages') && sent > 20;
    });
  }
  expect((await get(1, '/', 'user=ann')).headers['cache-status']).toContain('fwd=bypass; detail=session');
  const { dataDir } = cluster.pops[1]!;
  const explained = await presage([
    'explain',
    'www.example/',
    '--header',
    'Cookie: user=ann',
    '--data-dir',
    dataDir,
  ]);
  expect(explained.out).toContain('rules: passed to the origin\n    bypass: true (session: cookie user)');
  const metrics = async () => (await http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' })).text;
  await expect
    .poll(metrics)
    .toMatch(new RegExp(`^presage_rule_requests_total\\{.*rule="pages".*\\} ${requests[1]}$`, 'm'));
  expect(await metrics()).toMatch(/^presage_rule_requests_total\{.*rule="session".*\} 1$/m);

  await until('a page that no client requests again is stored', async () =>
    (await status(1, '/rare')).includes('; hit'),
  );
  await cluster.pops[1]!.stop();
  await cluster.restart(1);
  expect(await get(1)).toMatchObject({
    text: 'for user=admin',
    headers: { 'cache-status': expect.stringContaining('; hit') },
  });

  await cluster.updateCharter(0, (toml) => toml.replace(DANGEROUS, ''));
  for (const index of [0, 1])
    await until('the rule is gone', async () => (await get(index)).text === 'for guests', 60_000);
  for (const index of [0, 1])
    for (let round = 0; round < 20; round++) expect((await get(index)).text).toBe('for guests');
  origin.handler = (_, response) => void response.writeHead(503).end();
  expect((await get(1, '/rare')).status).toBe(503);
});

it.skipIf(!isInstalled('nginx'))('recalls what nginx has cached when a rule changes', async () => {
  const { site, cluster, fronts } = await startRig('nginx', (cleanup) =>
    onTestFinished(async () => void (await cleanup())),
  );
  const [front] = fronts;
  const page = site.add();
  await front.warm(page);
  const charterVersion = () => front.metric('charter_version');
  const before = await charterVersion();
  await cluster.updateCharter(0, (toml) => `${toml}rules = [{ cookie = ["banned"], respond = 403 }]\n`);
  await until('the charter is active', async () => (await charterVersion()) > before, 30_000);
  // The lease lasts a minute.
  const banned = async () => (await front.get(page, { headers: { cookie: 'banned=1' } })).status;
  await expect.poll(banned).toBe(403);
  for (let round = 0; round < 3; round++) expect(await front.isHit(page)).toBe(false);
  expect(await banned()).toBe(403);
});

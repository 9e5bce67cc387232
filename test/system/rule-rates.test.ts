import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { FileOrigin } from '../support/file-origin.ts';

it('A rule with a rate counts each request once on HTTP threads, whoever serves it', async () => {
  const origin = new FileOrigin();
  const directory = scratch(onTestFinished);
  origin.put('/small', Buffer.alloc(100));
  origin.put('/large', Buffer.alloc(300_000));
  origin.put('/passed', Buffer.alloc(100));
  const config = join(directory, 'presage.toml');
  writeFileSync(
    config,
    `[[sites]]\nid = "www"\nhosts = ["*"]\norigin = "${await origin.listen()}"\nrules = [
      { name = "crawlers", header = ["user-agent=*bot*"], rate = "12/d" },
      { path = ["/passed"], bypass = true },
    ]`,
  );
  const pop = await startDaemon(join(directory, 'data'), ['--config', config, '--http-threads', '2']);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    origin.close();
  });
  const get = (path: string, agent: string, localAddress: string) =>
    http({ url: pop.ready.http + path, headers: { 'user-agent': agent }, localAddress });
  for (const [at, path] of ['/small', '/large', '/passed'].entries()) {
    const from = `127.0.0.${at + 2}`;
    const statuses = [];
    for (let request = 0; request < 20; request += 1) statuses.push((await get(path, 'a bot', from)).status);
    expect(statuses, path).toEqual([...Array(12).fill(200), ...Array(8).fill(429)]);
    const { headers } = await get(path, 'a bot', from);
    expect(Number(headers['retry-after'])).toBeGreaterThan(0);
    expect(headers['cache-status']).toContain('detail=crawlers');
    expect((await get(path, 'a browser', from)).status).toBe(200);
  }
});

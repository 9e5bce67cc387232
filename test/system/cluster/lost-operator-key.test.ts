import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { type Daemon, http, scratch, startDaemon } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';
import { presage } from '../../support/command.ts';
import { freePort } from '../../support/ports.ts';

const SOON = { timeout: 120_000, interval: 300 };

it('keeps caches, purges, revocations and signed URLs when operator.key is lost', async () => {
  const directory = scratch(onTestFinished);
  const at = (...names: string[]) => join(directory, ...names);
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const run = async (...args: string[]) => {
    const { code, out, err } = await presage(args);
    expect(code, out + err).toBe(0);
    return out;
  };
  const operate = (...args: string[]) => run(...args, '--dir', at('operator'));
  const ports = { a: await freePort(), b: await freePort() };
  const enter = async (name: keyof typeof ports, ...flags: string[]) => {
    await run('join', readFileSync(at('operator/tokens', name), 'utf8'), '--dir', at(name), ...flags);
    const addresses = ['--listen', `/ip4/127.0.0.1/tcp/${ports[name]}`, '--transfer', '127.0.0.1:0'];
    const pop = await startDaemon(at(name, 'data'), ['--config', at(name, 'presage.toml'), ...addresses]);
    onTestFinished(async () => void (await pop.stop('SIGKILL')));
    return pop;
  };
  const agreed = (pop: Daemon) =>
    expect.poll(() => pop.rpc('status'), SOON).toMatchObject({ mode: 'agreed', peers: { connected: 1 } });
  const get = async (pop: Daemon, url: URL) => {
    const { status, headers } = await http({
      url: `${pop.ready.http}${url.pathname}${url.search}`,
      headers: { host: url.host },
    });
    return `${status} ${headers['cache-status']}`;
  };

  const charter = at('charter.toml');
  writeFileSync(charter, 'epoch = "1s"\nregions = ["eu"]\n');
  await operate('keys', 'cluster', '--name', 'cdn');
  await operate('keys', 'charter', charter);
  await operate('keys', 'invite', 'a', 'b', '--bootstrap', `127.0.0.1:${ports.a}`);
  let [a, b] = await Promise.all([enter('a'), enter('b')]);
  await agreed(a);
  // The charter files of the PoPs lack this site.
  appendFileSync(
    charter,
    `[[sites]]\nid = "www"\nhosts = ["www.test"]\norigin = "${origin.url}"\nprivate = true\nwarm = false\n`,
  );
  await operate('apply', charter, '--now');
  await operate('keys', 'invite', 'stolen');
  await operate('keys', 'revoke', at('operator/stolen.pem'));
  const sign = async (path: string) =>
    new URL(await operate('sign', `http://www.test${path}`, '--expires', '1h'));
  const [kept, purged] = [await sign('/kept'), await sign('/purged')];
  for (const pop of [a, b]) for (const url of [kept, purged]) await get(pop, url);

  rmSync(at('operator'), { recursive: true });
  await run('export', '--data-dir', b.dataDir);
  const recover = () => operate('keys', 'recover', join(b.dataDir, 'export.pem'));
  expect(await recover()).toBe(await recover());
  expect(JSON.parse(await operate('keys', 'show', at('operator/revocations.pem'))).revoked).toHaveLength(1);
  await a.stop();
  a = await enter('a', '--force');
  // Each PoP is now in another cluster.
  expect(await b.rpc('purge', { prefix: 'http://www.test/purged', wait: true })).toMatchObject({
    complete: false,
  });
  await b.stop();
  b = await enter('b', '--force');
  await agreed(a);

  expect(await operate('apply', charter)).toContain('Unchanged');
  for (const pop of [a, b]) expect(await get(pop, kept)).toMatch(/^200 .*; hit/);
  expect(await get(a, await sign('/kept'))).toMatch(/^200 .*; hit/);
  await expect.poll(() => get(a, purged), SOON).toMatch(/^200 .*fwd=/);
  appendFileSync(charter, 'responseHeaders = { X-New = "1" }\n');
  expect(await operate('apply', charter, '--now')).toContain('acknowledged: a, b');
  expect(await get(b, kept)).toMatch(/^200 .*; hit/);
});

import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { presageIn as presage } from '../support/command.ts';

const get = ({ ready }: Daemon) => http({ url: `${ready.http}/page`, headers: { host: 'www.test' } });
const site = (origin: string, more = '') =>
  `[[sites]]\nid = "www"\nhosts = ["www.test"]\norigin = "${origin}"\n${more}\n`;
const BLOCKED = 'rules = [{ respond = 403 }]';
const saying = (code: number, words: string) => ({ code, said: expect.stringContaining(words) });

async function setUp() {
  const [origin, other] = await Promise.all([startOrigin(), startOrigin()]);
  other.versions.set('/page', 2);
  onTestFinished(() => void Promise.all([origin.close(), other.close()]));
  return { directory: scratch(onTestFinished), origin, other };
}

describe('presage apply', () => {
  it('changes a cluster with a charter key, until that is revoked', async () => {
    const { directory, origin, other } = await setUp();
    const general = 'regions = ["r0", "r1"]\n';
    const cluster = await startCluster(directory, 2, {
      origin: '',
      charter: () => general + site(origin.url),
    });
    onTestFinished(() => void cluster.pops.map((pop) => pop.process.kill('SIGKILL')));
    await cluster.meshed();
    const [first, second] = cluster.pops as [Daemon, Daemon];
    const operator = ['--dir', directory, '--via', first.ready.p2p!];
    const ci = ['--key', 'charter-keys/ci.key'];
    const apply = (toml: string, ...options: string[]) => {
      writeFileSync(join(directory, 'next.toml'), general + toml);
      return presage(directory, 'apply', 'next.toml', ...options);
    };
    await presage(directory, 'keys', 'delegate', 'ci', ...operator);
    await get(second);

    expect(await apply(site(origin.url), ...ci)).toEqual(saying(0, 'Unchanged: version 1'));
    expect(await apply(site(origin.url, BLOCKED), ...ci)).toEqual(saying(3, 'change from 200 to 403'));
    const moved = site(other.url) + site(origin.url).replaceAll('www', 'new');
    expect(await apply(moved, '--now', ...ci)).toEqual(saying(0, 'acknowledged: pop0, pop1'));
    expect((await get(second)).headers.etag).toBe('"/page-2"');
    // The operator's key keeps the secret that the charter key has chosen for the new site.
    expect(await apply(moved, ...operator)).toEqual(saying(0, 'Unchanged: version 2'));

    const leak = 'rules = [{ path = ["/leak.pdf"], respond = 403 }]';
    expect(await apply(moved + leak, '--now', ...operator)).toEqual(saying(0, 'Applied version 3'));
    expect(await apply(moved, ...ci)).toEqual(saying(6, '/leak.pdf'));
    expect((await presage(directory, 'changes', ...ci)).said).toMatch(
      /Version 3, by operator.key.*leak.pdf.*Version 2, by ci/s,
    );
    expect(await presage(directory, 'rollback', '--now', '--force', ...ci)).toEqual(
      saying(0, 'Applied version 4'),
    );

    // A backup knows of neither the revocation with which the cluster starts, nor that of `spare`.
    await presage(directory, 'keys', 'delegate', 'spare', ...operator);
    for (const file of ['operator.key', 'cluster.pem'])
      cpSync(join(directory, file), join(directory, 'backup', file));
    const revoke = (name: string, from = directory) =>
      presage(
        directory,
        'keys',
        'revoke',
        join(directory, `charter-keys/${name}.pem`),
        ...operator.with(1, from),
      );
    await revoke('spare');
    expect(await revoke('ci', join(directory, 'backup'))).toEqual(
      saying(0, 'version 3, 3 revoked\nDelivered to pop0, pop1'),
    );
    expect(await apply(site(origin.url), ...ci)).toMatchObject({ code: 1 });
    await second.stop('SIGKILL');
    expect(await apply(moved, ...operator)).toEqual(saying(5, 'pop1 has not acknowledged'));
  });

  it('keeps nothing of a trial in which a standalone PoP is killed', async () => {
    const { directory, origin, other } = await setUp();
    const file = join(directory, 'presage.toml');
    const start = async () => {
      const started = await startDaemon(join(directory, 'data'), ['--config', file]);
      onTestFinished(() => void started.process.kill('SIGKILL'));
      return started;
    };
    const apply = (...args: string[]) => presage(directory, 'apply', ...args, '--data-dir', 'data');
    writeFileSync(file, site(origin.url));
    let pop = await start();
    await get(pop);

    writeFileSync(file, site(other.url));
    const applying = apply(file, '--force', '--trial', '45s');
    await until(
      'the trial serves the other origin',
      async () => (await get(pop)).headers.etag === '"/page-2"',
    );
    await pop.stop('SIGKILL');
    pop = await start();
    expect(await applying).toEqual(saying(4, 'Rolled back'));
    expect((await get(pop)).headers.etag).toBe('"/page-1"');

    const good = site(origin.url, 'responseHeaders = { X-Release = "2" }');
    writeFileSync(join(directory, 'next.toml'), good);
    expect(await apply('next.toml', '--now', '--wait', '1m')).toEqual(saying(0, 'Applied'));
    expect((await get(pop)).headers['x-release']).toBe('2');
    expect(readFileSync(file, 'utf8')).toBe(good);

    expect(await presage(directory, 'changes', '--data-dir', 'data')).toEqual(saying(0, 'X-Release'));
    expect(await presage(directory, 'rollback', '--now', '--data-dir', 'data')).toEqual(saying(0, 'Applied'));
    expect((await get(pop)).headers['x-release']).toBeUndefined();
    expect(readFileSync(file, 'utf8')).toBe(site(origin.url));
  });
});

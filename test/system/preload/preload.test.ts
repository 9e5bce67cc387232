import { hash } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch } from '../../e2e/daemon.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import {
  BASE,
  HOST,
  missesOn,
  type Published,
  preload,
  progressOn,
  publish,
  sizesOf,
  sumsOf,
} from './stage.ts';

const origin = new FileOrigin();
const directory = scratch(afterAll);
const PATIENTLY = { timeout: 90_000, interval: 200 };
let cluster: TestCluster;

const pop = (index: number) => cluster.pops[index] as Daemon;
const states = async () => (await progressOn(pop(0)))?.pops.map(({ state }) => state);
const sentOf = (name: string) => origin.sent.filter(({ path }) => path === `/v1/${name}`).length;
const releaseSums = (files: readonly Published[], ...args: string[]) =>
  preload(pop(0), ['-', '--base', BASE, ...args], sumsOf(files));
const get = (index: number, name: string) =>
  http({ url: `${pop(index).ready.http}/v1/${name}`, headers: { host: HOST } });

beforeAll(async () => {
  const url = await origin.listen();
  cluster = await startCluster(directory, 3, {
    waitsForPeers: true,
    origin: url,
    founders: false,
    // Copies for demand would request files of their own accord.
    flags: () => ['--storage-budget', '64MiB', '--storage-max-object', '16MiB', '--http-own-requests', 'off'],
    charter: (toml) =>
      `${toml}[[sites]]\nid = "club"\nhosts = ["club.test"]\norigin = "${url}"\nallow = ["pop0", "pop1"]\n`,
  });
  await cluster.meshed();
}, 120_000);

afterEach(async () => {
  origin.fields = {};
  origin.refuse = () => undefined;
  const { releases: preloads } = await pop(0).rpc<Result<'release.list'>>('release.list');
  for (const { id, state } of preloads) if (state === 'active') await pop(0).rpc('release.cancel', { id });
});

afterAll(async () => {
  await Promise.all(cluster?.pops.map((one) => one.stop('SIGKILL')) ?? []);
  origin.close();
});

describe('presage release', { timeout: 180_000 }, () => {
  it('waits for a PoP that is down, survives kill -9, and takes each byte from the origin once', async () => {
    const files = publish(origin, sizesOf(270, 36 * MIB));
    await pop(2).stop('SIGKILL');
    const command = releaseSums(files, '--wait');
    await expect.poll(states, PATIENTLY).toEqual(['confirmed', 'confirmed', 'unreachable']);
    await pop(0).stop('SIGKILL');
    await cluster.restart(0);
    expect(command.printed.out).toMatch(/^270 files, 36.0 MiB.*pop2 .*unreachable.*has started\n$/s);
    await cluster.restart(2);
    expect(await command).toMatchObject({
      code: 0,
      out: expect.stringContaining('all target PoPs hold the files'),
    });
    expect(origin.sentBytes).toBe(36 * MIB);

    const { id = '' } = (await progressOn(pop(2))) ?? {};
    expect((await preload(pop(2), ['files', id])).out).toBe(sumsOf(files).replaceAll('  ', `  ${BASE}`));
    await cluster.meshed();
    origin.refuse = () => [503];
    for (const one of cluster.pops) expect(await missesOn(one, files)).toEqual([]);
  });

  it('keeps its files while clients overfill the store, and refuses what does not fit', async () => {
    const files = publish(
      origin,
      [9 * MIB, ...Array.from({ length: 40 }, (_, i) => (i % 2 ? 60_000 : 90_000))],
      'kept',
    );
    expect((await releaseSums(files, '--region', 'r0', '--wait')).code).toBe(0);
    expect(await states()).toEqual(['confirmed']);
    const crowd = publish(
      origin,
      Array.from({ length: 200 }, (_, i) => (i % 5 ? 60_000 : 2 * MIB)),
      'crowd',
    );
    await forEachOf(crowd, 4, async ({ name }) => expect((await get(0, name)).status).toBe(200));
    expect(await missesOn(pop(0), files)).toEqual([]);
    expect(await pop(0).rpc('explain', { resource: `${BASE}kept-1.bin` })).toMatchObject({
      answer: expect.stringMatching(/^the preload \w+ keeps it until/),
    });

    const refused = await releaseSums(crowd);
    expect(refused).toMatchObject({
      code: 1,
      out: expect.stringMatching(/pop0 .*no room.*nothing was started/s),
    });
    const late = await releaseSums(crowd.slice(0, 1), '--at', 'now', '--dry-run');
    expect(late).toMatchObject({ code: 1, out: expect.stringContaining('too slow for the deadline') });
  });

  it('names the files that fail, asks the origin once for each, and replaces an old version when it is repeated', async () => {
    const [good, changed, missing] = publish(origin, [0, 2 * MIB, 3_000], 'faulty') as [
      Published,
      Published,
      Published,
    ];
    const files = [good, changed, { ...missing, name: 'missing.bin' }];
    origin.put(`/v1/${changed.name}`, Buffer.from('old'));
    const failed = await releaseSums(files, '--wait');
    expect(failed.code).toBe(1);
    expect(failed.out).toContain(`warning: ${BASE}missing.bin: the origin does not have the file`);
    expect(failed.out).toContain(
      `${changed.name} on pop0, pop1, pop2: the file has another hash than the list states (${hash('sha256', 'old')})`,
    );
    expect(failed.out).toContain('missing.bin on pop0, pop1, pop2: the origin does not have the file');
    expect(sentOf(changed.name)).toBe(1);

    origin.put(`/v1/${changed.name}`, changed.body);
    origin.put('/v1/missing.bin', missing.body);
    const repeated = await releaseSums(files, '--wait');
    expect(repeated.code, repeated.out).toBe(0);
    expect(files.map(({ name }) => sentOf(name))).toEqual([1, 2, 1]);
    for (const one of cluster.pops) expect(await missesOn(one, files)).toEqual([]);

    origin.fields = { 'cache-control': 'no-store' };
    const unstorable = await releaseSums(publish(origin, [10], 'personal'), '--wait');
    expect(unstorable).toMatchObject({
      code: 1,
      out: expect.stringContaining('pop2: the response cannot be stored (no-store)'),
    });
    expect(sentOf('personal-0.bin')).toBe(1);
  });

  it('does not take over what a peer remembers of files that it could not store for its clients', async () => {
    const files = publish(origin, [1, 2, 3, 4, 5, 6, 7, 8], 'late');
    origin.fields = { 'cache-control': 'no-store' };
    for (const { name } of files) await get(0, name);
    origin.fields = {};
    const released = await releaseSums(files, '--wait');
    expect(released.code, released.out).toBe(0);
  });

  it('withdraws its proof after a purge, and proves the new version', async () => {
    const body = origin.put('/v1/latest.txt', Buffer.from('one'));
    expect((await preload(pop(1), ['-', '--wait'], `${BASE}latest.txt`)).code).toBe(0);
    const { id = '' } = (await progressOn(pop(0))) ?? {};
    expect((await preload(pop(2), ['files', id])).out).toContain(hash('sha256', body));
    origin.put('/v1/latest.txt', Buffer.from('two'));
    await pop(0).rpc('purge', { url: `${BASE}latest.txt`, wait: true, timeoutMs: 60_000 });
    expect((await preload(pop(0), ['show', id, '--wait'])).code).toBe(0);
    for (const one of cluster.pops)
      expect((await preload(one, ['files', id])).out).toContain(hash('sha256', 'two'));
    expect(sentOf('latest.txt')).toBe(2);
  });

  it('reads indexes and lists from the origin, and hashes what a client would save', async () => {
    const [page, other] = publish(origin, [100, 200], 'page') as [Published, Published];
    const urls = [BASE + page.name, 'http://elsewhere.test/x'].map((url) => `<url><loc>${url}</loc></url>`);
    origin.put('/v1/pages.xml', Buffer.from(`<urlset>${urls.join('')}</urlset>`));
    origin.put(
      '/v1/sitemap.xml',
      Buffer.from(`<sitemapindex><sitemap><loc>${BASE}pages.xml</loc></sitemap></sitemapindex>`),
    );
    const mapped = await preload(pop(0), [`${BASE}sitemap.xml`, '--wait']);
    expect(mapped).toMatchObject({
      code: 0,
      out: expect.stringMatching(/^3 files.*skipped 1 URL of other hosts/s),
    });
    expect(sentOf(page.name)).toBe(1);
    // The PoP that fetches an index for the release may not know yet that the first one has just read it.
    for (const index of ['sitemap.xml', 'pages.xml']) expect([1, 2]).toContain(sentOf(index));

    origin.fields = { 'content-encoding': 'gzip' };
    origin.put(`/v1/${other.name}`, gzipSync(other.body));
    origin.put('/v1/SHA512SUMS', gzipSync(`${hash('sha512', other.body)} *./${other.name}\n`));
    const summed = await preload(pop(0), [`${BASE}SHA512SUMS`, '--wait', '--json']);
    expect(JSON.parse(summed.out)).toMatchObject({ files: 1, state: 'confirmed' });
    const refused = await preload(pop(0), [`${BASE}nothing.xml`]);
    expect(refused).toMatchObject({
      code: 1,
      err: expect.stringMatching(/nothing.xml: the origin responds with status 404.*the origin serves it/s),
    });
  });

  it('takes a URL that is neither a list nor an index as a single file', async () => {
    const [{ body }] = publish(origin, [3 * MIB], 'single') as [Published];
    const bodies = {
      'a.mp4': body,
      'a.tar.gz': gzipSync(body),
      'a.tar.bz2': 'BZh91',
      'a.html': '<html>',
      'a.json': '{}',
    };
    for (const [name, content] of Object.entries(bodies)) {
      origin.put(`/v1/${name}`, Buffer.from(content));
      const { out, err } = await preload(pop(0), [BASE + name, '--wait', '--json']);
      expect(JSON.parse(out || err), name).toMatchObject({ files: 1, state: 'confirmed' });
    }
    expect(await missesOn(pop(1), [{ name: 'a.mp4', body, sha256: '' }])).toEqual([]);
  });

  it('tells a PoP nothing about a site that does not allow it, and can be cancelled on any other', async () => {
    const [open, closed] = publish(origin, [100, 200], 'mixed') as [Published, Published];
    const list = `${BASE}${open.name}\nhttp://club.test/v1/${closed.name}\n`;
    const { id, pops }: Result<'release.show'> = JSON.parse(
      (await preload(pop(0), ['-', '--wait', '--json'], list)).out,
    );
    expect(pops.map(({ site, name }) => `${site} ${name}`)).toEqual([
      'club pop0',
      'club pop1',
      'main pop0',
      'main pop1',
      'main pop2',
    ]);
    expect((await preload(pop(2), ['files', id])).out).toBe(`${open.sha256}  ${BASE}${open.name}\n`);
    expect((await preload(pop(2), ['-'], list)).err).toContain('the site club does not allow pop2');

    expect((await preload(pop(1), ['cancel', id])).out).toContain('cancelled at');
    await expect
      .poll(async () => (await preload(pop(2), ['list'])).out, PATIENTLY)
      .toContain(`${id}  cancelled`);
    expect((await preload(pop(0), ['show', id, '--wait'])).code).toBe(1);
  });

  it('revalidates its files before they expire, without a new download, until it ends', async () => {
    // A response that arrives with less than 4 s of freshness is never renewed.
    origin.fields = { 'cache-control': 'max-age=20' };
    const files = publish(origin, [100], 'brief');
    const before = origin.requests.length;
    await releaseSums(files);
    const revalidations = () =>
      origin.requests.slice(before).filter((headers) => headers['if-none-match']).length;
    await expect.poll(revalidations, PATIENTLY).toBeGreaterThan(0);
    expect(sentOf('brief-0.bin')).toBe(1);
    await releaseSums(files, '--keep', '1ms');
    await expect.poll(async () => (await progressOn(pop(1)))?.state, PATIENTLY).toBe('ended');
  });
});

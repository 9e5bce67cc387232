import { execFile } from 'node:child_process';
import { createPrivateKey } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import type { Signed } from '../../node/cli/sign.ts';
import { signatureQuery } from '../../protocol/sites/signed-url.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, PRESAGE, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';

const HOST = 'films.example';
/** `LARGE` has several chunks, `SMALL` one. */
const LARGE = '/large/film';
const SMALL = '/small/poster';

let origin: TestOrigin;
let cluster: TestCluster;
let directory: string;
const cleanups: (() => void)[] = [];

beforeAll(async () => {
  origin = await startOrigin();
  origin.sizeOf = (path) => (path === LARGE ? 1_000_000 : 4_000);
  directory = scratch((fn) => cleanups.push(fn));
  cluster = await startCluster(directory, 3, {
    waitsForPeers: true,
    origin: origin.url,
    // Only "home" promises a single origin request.
    site: 'shield = "home"\nprivate = true\naccessKeys = ["old"]\nallow = ["pop0", "pop1"]',
  });
  await cluster.meshed();
});
afterAll(async () => {
  await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  await origin.close();
  for (const cleanup of cleanups) cleanup();
});

/** `presage sign`, as an operator runs it. */
async function sign(path: string, ...args: string[]): Promise<Signed> {
  const command = [PRESAGE, 'sign', `http://${HOST}${path}`, '--dir', directory, '--json', ...args];
  const { stdout } = await promisify(execFile)(process.execPath, [...command, '--expires', '1h']);
  return JSON.parse(stdout) as Signed;
}
const signedPath = async (path: string, ...args: string[]) => {
  const { pathname, search } = new URL((await sign(path, ...args)).url ?? '');
  return pathname + search;
};
const get = (pop: Daemon, path: string, headers: Record<string, string> = {}) =>
  http({ url: `${pop.ready.http}${path}`, headers: { host: HOST, ...headers } });
const statuses = (path: string, headers = {}) =>
  Promise.all(cluster.pops.map(async (pop) => (await get(pop, path, headers)).status));
const pops = () => cluster.pops as [Daemon, Daemon, Daemon];
const tagOf = (pop: Daemon, path: string) => pop.rpc<Result<'tag'>>('tag', { resource: HOST + path });

describe('A private site in a cluster', () => {
  it('serves only authorized clients, and only from allowed PoPs', async () => {
    const [first, second, excluded] = pops();
    expect(await statuses(LARGE)).toEqual([401, 401, 421]);
    for (const path of [LARGE, SMALL]) {
      const body = bodyOf(path, 1, origin.sizeOf(path));
      const signed = await signedPath(path);
      expect((await get(first, signed)).body.equals(body)).toBe(true);
      await until('the first has stored it', async () =>
        /; hit/.test((await get(first, signed)).headers['cache-status'] ?? ''),
      );
      expect((await get(second, signed)).body.equals(body)).toBe(true);
      await until('the second has stored it', async () => (await tagOf(second, path)).tier !== null);
      expect(origin.asked.get(path)).toBe(1);
      expect((await get(excluded, signed)).status).toBe(421);
      // Cache hits need credentials too.
      expect(await statuses(path)).toEqual([401, 401, 421]);
      expect(await statuses(path, { range: 'bytes=0-9' })).toEqual([401, 401, 421]);
    }
    const { token } = await sign(LARGE, '--token', '--prefix', '/large/');
    const headers = { authorization: `Bearer ${token}` };
    expect(await statuses(LARGE, headers)).toEqual([200, 200, 421]);
    expect(await statuses(SMALL, headers)).toEqual([403, 403, 421]);
  });

  it('stores only encrypted content, and none on a PoP that is not allowed', async () => {
    const held = await Promise.all(
      pops().map(async ({ dataDir }) => {
        const entries = await readdir(dataDir, { recursive: true, withFileTypes: true });
        const files = entries
          .filter((entry) => entry.isFile())
          .map(({ parentPath, name }) => join(parentPath, name));
        const bytes = Buffer.concat(await Promise.all(files.map((file) => readFile(file))));
        for (const path of [LARGE, SMALL]) {
          const body = bodyOf(path, 1, origin.sizeOf(path));
          for (let at = 0; at < body.length; at += 1000)
            expect(bytes.includes(body.subarray(at, at + 32))).toBe(false);
        }
        return files
          .filter((file) => file.includes(join(dataDir, 'blobs')))
          .map((file) => file.endsWith('.sealed'));
      }),
    );
    // The small response is stored in a segment, not as a blob.
    expect(held).toEqual([[true], [true], []]);
    const listed = await pops()[2].rpc<{ total: number }>('replicas', {});
    expect(listed.total).toBe(0);
  });

  it('rejects expired and altered signatures', async () => {
    const { key, secret = '' } = await sign(SMALL, '--show-key');
    const access = { id: key, privateKey: createPrivateKey(secret) };
    const now = Math.floor(Date.now() / 1000);
    const at = (expires: number) => `${SMALL}?${signatureQuery(access, HOST, { path: SMALL }, expires)}`;
    expect(await statuses(at(now + 600))).toEqual([200, 200, 421]);
    expect(await statuses(at(now - 1))).toEqual([403, 403, 421]);
    expect(await statuses(at(now - 1).replace(String(now - 1), String(now + 600)))).toEqual([403, 403, 421]);
    expect(await statuses(at(now + 600).replace(SMALL, LARGE))).toEqual([403, 403, 421]);
  });

  it('rotates access keys without a restart', async () => {
    const old = await signedPath(SMALL);
    await cluster.updateCharter(0, (toml) => toml.replace('["old"]', '["new", "old"]'));
    const renewed = await signedPath(SMALL);
    expect(renewed).toContain('presage-key=new');
    await until('the new key works on both PoPs', async () => `${await statuses(renewed)}` === '200,200,421');
    expect(await statuses(old)).toEqual([200, 200, 421]);
    await cluster.updateCharter(1, (toml) => toml.replace('["new", "old"]', '["new"]'));
    await until('the old key is rejected', async () => `${await statuses(old)}` === '403,403,421');
    expect(await statuses(renewed)).toEqual([200, 200, 421]);
  });

  it('deletes its replicas from a PoP that is no longer allowed', async () => {
    const total = async () => (await pops()[1].rpc<{ total: number }>('replicas', {})).total;
    expect(await total()).toBe(2);
    await cluster.updateCharter(0, (toml) => toml.replace('["pop0", "pop1"]', '["pop0"]'));
    await until('the second PoP has deleted its replicas', async () => (await total()) === 0);
    expect(await statuses(await signedPath(SMALL))).toEqual([200, 421, 421]);
  });
});

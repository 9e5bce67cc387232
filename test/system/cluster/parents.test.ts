import { randomBytes } from 'node:crypto';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { request } from 'undici';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { presage } from '../../support/command.ts';
import { Stage, writeFiles } from '../real/stage.ts';

const FILM = randomBytes(7 << 20);
const START_BYTES = 2 << 20;

describe('A parent, with HTTP threads, cookies and originAuth,', () => {
  const stage = new Stage();
  let cluster: TestCluster;
  let seen: IncomingHttpHeaders[];

  beforeAll(async () => {
    // The first response for each file stops in its middle.
    const origin = createServer(({ url, headers }, response) => {
      const start = Number(/^bytes=(\d+)/.exec(headers.range ?? '')?.[1] ?? 0);
      response.writeHead(start > 0 ? 206 : 200, {
        'cache-control': 'max-age=600',
        'content-length': FILM.length - start,
        ...(url?.includes('etag') && { etag: '"1"' }),
        ...(start > 0 && { 'content-range': `bytes ${start}-${FILM.length - 1}/${FILM.length}` }),
      });
      if (seen.push(headers) === 1) response.write(FILM.subarray(0, START_BYTES));
      else response.end(FILM.subarray(start));
    });
    cluster = await startCluster(stage.folder('cluster'), 2, {
      origin: `http://127.0.0.1:${await stage.listen(origin)}`,
      site: 'originAuth = { kind = "header", name = "X-Key", secret = "key" }\nrules = [{ stripCookies = true }]',
      flags: (pop) => {
        const secrets = stage.folder('secrets');
        writeFiles(secrets, { key: `${pop}` });
        return ['--secrets-directory', secrets];
      },
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
  });
  afterAll(() => stage.close());

  it.each([
    ['SIGSTOP', '/plain', undefined],
    ['SIGKILL', '/etag', expect.stringMatching(/^bytes=[1-9]/)],
  ] as const)('streams a miss once, and its %s does not cut %s', async (signal, path, range) => {
    const skipped = async () =>
      JSON.stringify(await Promise.all(cluster.pops.map((pop) => pop.rpc('peers'))));
    await expect.poll(skipped).not.toContain('"fetches"');
    const headers = { host: 'files.example', cookie: '_ga=1' };
    const ask = (pop: number, target: string) => request(cluster.pops[pop]!.ready.http + target, { headers });
    // Without a validator, only the first client gets a body while it arrives. So find a URL for which that is at the child.
    async function beginAtChild(turn = 0): Promise<{ parent: number; target: string; body: Readable }> {
      seen = [];
      const target = `${path}/${turn}`;
      const { body } = await ask(turn % 2, target);
      const parent = Number(seen[0]?.['x-key']);
      if (parent !== turn % 2) return { parent, target, body };
      body.on('error', () => undefined).destroy();
      return beginAtChild(turn + 1);
    }
    const { parent, target, body } = await beginAtChild();
    if (range) (await ask(parent, target)).body.on('error', () => undefined).destroy();
    expect(seen).toHaveLength(1);
    expect(seen[0]).not.toHaveProperty('cookie');
    cluster.pops[parent]?.process.kill(signal);
    expect((await buffer(body)).equals(FILM)).toBe(true);
    expect([seen[1]?.['x-key'], seen[1]?.range]).toEqual([`${1 - parent}`, range]);
    const { out } = await presage(['status', '--data-dir', cluster.pops[1 - parent]!.dataDir]);
    expect(out).toMatch(/traffic .* to clients, .* [1-9][\d.]* \w+ from other PoPs/);
    cluster.pops[parent]?.process.kill('SIGCONT');
  });
});

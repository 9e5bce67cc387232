import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/rpc/methods/methods.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { connectToEachThread, get } from '../thread-clients.ts';

const directory = scratch(afterAll);
const PATH = '/news/a';

describe.skipIf(process.platform !== 'linux')('A daemon with two HTTP threads', () => {
  it.each(['off', 'json'])(
    'purges their copies and counts their hits, with the access log %s',
    async (format) => {
      const origin = await startOrigin();
      onTestFinished(() => origin.close());
      const dataDir = join(directory, format);
      const flags = ['--origin', origin.url, '--http-threads', '2', '--access-log', format];
      const daemon = await startDaemon(dataDir, flags);
      const url = daemon.ready.http ?? '';
      const status = () => daemon.rpc<Result<'status'>>('status');
      const states = async () => (await status()).httpThreads;
      const clients = await connectToEachThread(url, states);
      let [requests, version] = [0, 1];
      const readUntilCopied = async () => {
        const before = await states();
        while ((await states()).some(({ hits }, at) => hits === before[at]?.hits))
          for (const client of [...clients, ...clients, ...clients]) {
            expect((await get(client, PATH)).body.equals(bodyOf(PATH, version, 4_000))).toBe(true);
            requests += 1;
          }
      };
      await readUntilCopied();
      for (const purge of [
        { url: url + PATH },
        { tag: 'dir-news', soft: true },
        { prefix: `${url}/news/` },
      ]) {
        origin.versions.set(PATH, ++version);
        await daemon.rpc('purge', purge);
        await readUntilCopied();
      }
      await expect
        .poll(async () => (await status()).requests)
        .toMatchObject({ total: requests, bytes: requests * 4_000 });
      const { text } = await http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' });
      const counts = [...text.matchAll(/^presage_http_requests_total\S* (\d+)/gm)];
      expect(counts.reduce((sum, [, count]) => sum + Number(count), 0)).toBe(requests);
      expect(await daemon.stop()).toBe(0);
      if (format !== 'off')
        expect(readFileSync(join(dataDir, 'access.log'), 'utf8').split(PATH)).toHaveLength(requests + 1);
    },
  );
});

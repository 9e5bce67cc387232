import { join } from 'node:path';
import { type Client, Pool } from 'undici';
import { bodyOf } from '../../e2e/origin.ts';
import { connectToEachThread, get } from '../../support/thread-clients.ts';
import { say } from '../processes.ts';
import { BYTES, HTTP1, HTTP2, load, onStage, threadsOf } from './stage.ts';

const PURGES = Number(process.env.PURGES ?? 10_000);
const PATHS = Array.from({ length: 128 }, (_, at) => `/${at}/file`);
/** Reads through each thread after a purge: enough for the thread to have a copy before the next one. */
const READS = 4;

/**
 * Changes and purges files while h2load requests them at full speed over HTTP/1.1 and HTTP/2. After each acknowledgment,
 * reads the file through both threads and compares every byte. Throws if a response is stale.
 */
export const measurePurges = () =>
  onStage(async ({ origin, start }) => {
    const daemon = await start(2);
    const url = daemon.ready.http ?? '';
    const readers = new Map<string, Client[]>();
    for (const path of PATHS) readers.set(path, await connectToEachThread(url, () => threadsOf(daemon)));
    // A busy event loop accepts only one connection per turn, so the purges reuse theirs.
    const rpc = new Pool('http://localhost', {
      socketPath: join(daemon.dataDir, 'rpc.sock'),
      connections: 32,
    });
    const counts = { purges: 0, checkedResponses: 0, staleResponses: 0, otherRequests: 0 };
    const read = async (client: Client, path: string, expected: Buffer) => {
      for (let time = 0; time < READS; time += 1) {
        if (!(await get(client, path)).body.equals(expected)) counts.staleResponses += 1;
        counts.checkedResponses += 1;
      }
    };
    const purging = [...readers].map(async ([path, clients]) => {
      while (counts.purges < PURGES) {
        const number = ++counts.purges;
        if (number % 1_000 === 0) say(`${number} purges, ${counts.staleResponses} stale responses`);
        origin.versions.set(path, number + 1);
        const expected = bodyOf(path, number + 1, BYTES);
        await purge(rpc, purgeOf(number, url, path));
        await Promise.all(clients.map((client) => read(client, path, expected)));
      }
    });
    const loading = [HTTP1, HTTP2].map(async (options) => {
      while (counts.purges < PURGES) {
        const requests = await load(daemon, PATHS, ['h2load', '-D5', ...options]);
        counts.otherRequests += requests;
      }
    });
    const startedAt = performance.now();
    await Promise.all([...purging, ...loading]).finally(() => rpc.destroy());
    if (counts.staleResponses > 0)
      throw new Error(`stale responses after a purge: ${JSON.stringify(counts)}`);
    return {
      ...counts,
      seconds: Math.round((performance.now() - startedAt) / 1000),
      threads: await threadsOf(daemon),
    };
  });

async function purge(rpc: Pool, params: object): Promise<void> {
  const { body } = await rpc.request({
    method: 'POST',
    path: '/rpc',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'purge', params }),
  });
  const reply = await body.text();
  if (!JSON.parse(reply).result) throw new Error(`a purge failed: ${reply}`);
}

/** Mixes hard and soft purges of all kinds. Prefixes are rare, because their rate is limited. */
function purgeOf(number: number, url: string, path: string): object {
  const [, folder] = path.split('/');
  const soft = number % 3 === 0;
  if (number % 100 === 0) return { prefix: `${url}/${folder}/`, soft };
  return number % 2 === 0 ? { url: url + path, soft } : { tag: `dir-${folder}`, soft };
}

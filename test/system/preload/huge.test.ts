import { createCipheriv } from 'node:crypto';
import { pipeline } from 'node:stream/promises';
import { request } from 'undici';
import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { peakMiBOf } from '../../bench/crowds/contenders.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, scratch } from '../../e2e/daemon.ts';
import { startOrigin } from '../../integration/http/origin.ts';
import { MIB } from '../../support/file-origin.ts';
import { BASE, HOST, preload } from './stage.ts';

const SIZE = 3 * 1024 * MIB;
const URL = `${BASE}weights.bin`;
/** A quarter of the file. It is not set as `memory.total`, because that limit would hide a growth. */
const MEMORY_MIB = 768;
const ZEROS = Buffer.alloc(MIB + 16);

/** Returns up to a MiB of the file, which is a key stream. */
function bytesAt(start: number, length: number): Buffer {
  const counter = Buffer.alloc(16);
  counter.writeUInt32BE(Math.floor(start / 16), 12);
  const skipped = start % 16;
  return createCipheriv('aes-128-ctr', Buffer.alloc(16), counter)
    .update(ZEROS.subarray(0, skipped + length))
    .subarray(skipped);
}

/** Returns the Cache-Status of a download, and how many of its bytes are right. */
async function download(pop: Daemon) {
  const { headers, body } = await request(`${pop.ready.http}/v1/weights.bin`, { headers: { host: HOST } });
  let right = 0;
  for await (const piece of body) if (bytesAt(right, piece.length).equals(piece)) right += piece.length;
  return { status: headers['cache-status'], right };
}

it('preloads 3 GiB to three PoPs while one is killed and restarted, in memory that does not grow with the file', async () => {
  let sent = 0;
  const origin = await startOrigin(async ({ method, headers }, response) => {
    const [range, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const [start, end] = [Number(first ?? 0), last ? Math.min(SIZE, Number(last) + 1) : SIZE];
    response.writeHead(range ? 206 : 200, {
      etag: '"1"',
      'cache-control': 'max-age=86400',
      'accept-ranges': 'bytes',
      'content-length': end - start,
      ...(range && { 'content-range': `bytes ${start}-${end - 1}/${SIZE}` }),
    });
    function* pieces() {
      for (let at = start; at < end && method === 'GET'; at += MIB) {
        sent += Math.min(MIB, end - at);
        yield bytesAt(at, Math.min(MIB, end - at));
      }
    }
    await pipeline(pieces, response).catch(() => undefined);
  });
  const cluster = await startCluster(scratch(onTestFinished), 3, {
    origin: origin.url,
    epoch: '30s',
    flags: () => ['--storage-budget', '8GiB'],
  });
  onTestFinished(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    await origin.close();
  });
  await cluster.meshed();

  const command = preload(cluster.pops[0]!, [URL, '--wait', '--timeout', '20m']);
  await expect.poll(() => sent, { timeout: 600_000 }).toBeGreaterThan(SIZE / 3);
  await cluster.pops[1]!.stop('SIGKILL');
  // If that PoP was the parent, the others need again what it had not passed on.
  const sentBefore = sent;
  const tags = await Promise.all(
    [0, 2].map((at) => cluster.pops[at]!.rpc<Result<'tag'>>('tag', { resource: URL })),
  );
  const held = MIB * Math.max(...tags.map(({ storedSlices }) => storedSlices ?? 0));
  await cluster.restart(1);
  expect(await command).toMatchObject({ code: 0 });
  expect(held).toBeGreaterThan(0);
  expect((held + sent - sentBefore) / SIZE).toBeLessThan(1.1);

  await origin.close();
  for (const pop of cluster.pops) {
    expect(await download(pop)).toEqual({ status: expect.stringContaining('; hit'), right: SIZE });
    expect(await peakMiBOf(pop.process.pid)).toBeLessThan(MEMORY_MIB);
  }
});

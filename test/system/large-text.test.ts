import { gzipSync } from 'node:zlib';
import { request } from 'undici';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';

const directory = scratch(afterAll);
const TEXT = Buffer.alloc(9 << 20, '<p>a line</p>');

it('HTTP threads stop decoding a text once it is known to exceed 8 MiB', async () => {
  const head = { 'content-type': 'text/html', 'cache-control': 'max-age=600' };
  const origin = await startOrigin(({ headers }, response) => {
    if (headers['accept-encoding']?.includes('gzip'))
      response.writeHead(200, { ...head, 'content-encoding': 'gzip' }).end(gzipSync(TEXT));
    else response.writeHead(200, { ...head, etag: '"plain"' }).end(TEXT);
  });
  const pop = await startDaemon(directory, ['--origin', origin.url, '--http-threads', '2']);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    await origin.close();
  });
  const sizes = new Set<number>();
  const validator = async () => {
    const { headers, body } = await request(`${pop.ready.http}/index.html`);
    sizes.add((await body.arrayBuffer()).byteLength);
    return headers.etag;
  };
  await expect.poll(validator).toBe('"plain"');
  expect([...sizes]).toEqual([TEXT.length]);
});

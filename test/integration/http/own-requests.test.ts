import type { ServerResponse } from 'node:http';
import { afterEach, expect, it } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { begin, end, get, keyOf, origin, under } from './fill-fixture.ts';

afterEach(end);

const FRESH = { 'cache-control': 'max-age=60' };

it.each([
  ['403', (response: ServerResponse) => response.writeHead(403, FRESH).end()],
  ['503', (response: ServerResponse) => response.writeHead(503).end()],
  ['a closed connection', (response: ServerResponse) => response.destroy()],
])('A client that waits for a replication sends its own request after %s', async (_, refuse) => {
  const joined = Promise.withResolvers<void>();
  await begin((request, response) => {
    if (request.headers['sec-purpose']) void joined.promise.then(() => refuse(response));
    else response.writeHead(200, FRESH).end('file');
  });
  const name = { key: `127.0.0.1:${under.port}/a` as ResourceKey, key16: keyOf('/a') };
  const copied = under.edge.replication
    .copy(under.site, name, { source: 'plan', pace: async () => undefined })
    .catch(() => undefined);
  await expect.poll(() => origin.seen).toHaveLength(1);
  const response = get('/a');
  await expect.poll(() => under.edge.waitingSince(Number.POSITIVE_INFINITY)).toHaveLength(1);
  joined.resolve();
  expect(String((await response).bytes)).toBe('file');
  expect(await copied).toBeUndefined();
});

it('HTTP threads report the headers of the clients that they serve', async () => {
  const parts: Part[] = [];
  await begin(
    (_, response) =>
      void response.writeHead(200, { ...FRESH, 'content-type': 'text/html' }).end('<img src="/a.png">'),
    { threads: 2, site: { prefetch: true }, deps: { prefetch: (ordered) => void parts.push(...ordered) } },
  );
  await get('/', { 'accept-language': 'fr' });
  // The first scan loads the parser, so a later one could overtake it.
  await expect.poll(() => parts).toHaveLength(1);
  await expect
    .poll(
      async () => {
        await get('/', { 'accept-language': 'de' });
        return parts.at(-1)?.clientHeaders;
      },
      { timeout: 10_000 },
    )
    .toBe(`accept-language: de\nreferer: ${under.url}/`);
});

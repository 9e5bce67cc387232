import { expect, it } from 'vitest';
import { edgeFor, server } from './rig.ts';

it.each([
  ['cloudflare', 'Presage', 200, ['prefetch', undefined, undefined]],
  ['cloudflare', 'Mozilla/5.0', 503, ['prefetch', 'prefetch']],
  ['nginx', 'Presage', 503, ['prefetch', 'prefetch']],
])('If %s refuses a prefetch of %s, the status is %i', async (name, agent, status, purposes) => {
  const origin = await server(({ headers }, response) => {
    response.writeHead(headers['sec-purpose'] ? 503 : 200, { server: name }).end();
  });
  const edge = await edgeFor(`origin = "${origin.url}"`);
  for (const path of ['/a', '/b'])
    expect((await edge.get(path, { 'user-agent': agent, 'sec-purpose': 'prefetch' })).status).toBe(status);
  expect(origin.seen.map(({ headers }) => headers['sec-purpose'])).toEqual(purposes);
});

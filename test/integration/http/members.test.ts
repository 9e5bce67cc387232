import { expect, it, onTestFinished } from 'vitest';
import { startEdge } from '../../support/edge-under-test.ts';
import { siteOf } from './checks/crowd.ts';
import { type Handler, startOrigin } from './origin.ts';

const TOKEN = { authorization: 'Bearer alice' };

async function begin(handler: Handler, toml = '') {
  const origin = await startOrigin(handler);
  const under = await startEdge({
    origin: origin.url,
    site: siteOf(`spotChecks = false\n${toml}`, origin.url),
  });
  onTestFinished(() => under.close().then(origin.close));
  const get = async (headers: Record<string, string> = {}, path = '/page') => {
    const response = await fetch(under.url + path, { headers, redirect: 'manual' });
    const text = await response.text();
    await under.edge.fills.written();
    return { status: response.status, text, headers: response.headers };
  };
  return { origin, under, get };
}

it('gives guests no header from the 304 of a member', async () => {
  const { get, under } = await begin(({ headers }, response) => {
    const own = headers.authorization ? { 'x-token': 'renewed' } : { 'cache-control': 'public, max-age=60' };
    response.writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"a"', ...own }).end('list');
  });
  await get();
  under.demand.push(61_000);
  expect((await get(TOKEN)).headers.get('x-token')).toBe('renewed');
  expect((await get()).headers.get('x-token')).toBeNull();
});

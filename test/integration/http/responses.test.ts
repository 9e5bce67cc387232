import { parse } from 'smol-toml';
import { afterEach, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { NO_SITE, talliesBetween } from '../../../protocol/admin/monitoring/response-counts.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let site: Site;

/** Activates the keys of a `[[sites]]` table. */
function activate(toml: string): void {
  const table = { id: 'www', hosts: ['www.test'], origin: origin.url, ...parse(toml) };
  const { secret, accessKeys, ...written } = readSite(table);
  site = { ...written, secret: new Uint8Array(32) };
}

/** Starts an edge whose origin answers `/status/N` with that status. */
async function begin(toml = '') {
  origin = await startOrigin(({ url }, response) => {
    const status = Number(/^\/status\/(\d+)/.exec(url ?? '')?.[1] ?? 200);
    response.writeHead(status, { 'cache-control': status === 200 ? 'max-age=60' : 'no-store' }).end('12345');
  });
  activate(toml);
  const deps = { site: (host: string) => (site.hosts.includes(host) ? site : undefined) };
  under = await startEdge({ origin: origin.url, deps });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

const send = (path: string, host = 'www.test', method = 'GET') =>
  rawExchange(under.port, `${method} ${path} HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`);

describe('Response counts', () => {
  it('counts hits, answers of rules, refusals and errors by site', async () => {
    await begin(`rules = [
      { path = ["/secret"], respond = 403 },
      { path = ["/old"], respond = 301, location = "/new" },
    ]`);
    const { responses } = under.edge;
    await send('/');
    await expect.poll(() => responses.read().get('www')).toMatchObject({ requests: 1, bytes: 5 });
    const before = responses.read();
    for (const path of ['/', '/secret', '/old', '/status/404', '/status/500']) await send(path);
    await send('/', 'www.test', 'TRACE');
    await send('/', 'other.test');
    await expect
      .poll(() => Object.fromEntries(talliesBetween(before, responses.read())))
      .toMatchObject({
        www: { requests: 6, hits: 1, redirects: 1, clientErrors: 3, serverErrors: 1 },
        [NO_SITE]: { requests: 1, clientErrors: 1 },
      });
  });
});

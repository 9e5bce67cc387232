import { parse } from 'smol-toml';
import { afterEach, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
afterEach(async () => {
  await under.close();
  await origin.close();
});

async function begin(toml: string, basePath = ''): Promise<void> {
  origin = await startOrigin((_, response) => void response.setHeader('cache-control', 'max-age=60').end());
  const written = readSite({ id: 'test', hosts: ['*'], origin: origin.url + basePath, ...parse(toml) });
  const site = { ...written, secret: new Uint8Array(32), accessKeys: [] };
  under = await startEdge({ origin: origin.url, deps: { site: () => site } });
}

const ask = (target: string, method = 'GET', field = 'Accept: */*') =>
  rawExchange(under.port, `${method} ${target} HTTP/1.1\r\nHost: a\r\n${field}\r\nConnection: close\r\n\r\n`);
const statusOf = async (...request: Parameters<typeof ask>) => Number((await ask(...request)).slice(9, 12));
const seen = () => origin.seen.map(({ url }) => url);

const NAMES = ['/back%5Cslash.txt', '/raw\\slash', '/two%0Alines', '/tab%09%7f?a=b'];
const DOTS = ['/a/%2e%2e/b', '/a%2F..%2Fb', '/a/..%5Cb', '/a/.%09./b', '/a/..;%5Cb'];
const BLOCKS = 'rules = [{ path = ["/admin/*", "*.php"], respond = 403 }]';

describe('A URL that origins read in different ways', () => {
  it('reaches the origin as it came, and is never stored', async () => {
    await begin('');
    const targets = [...NAMES, ...DOTS, ...NAMES];
    for (const target of targets) expect(await ask(target), target).toContain('detail=ambiguous-url');
    expect(await statusOf('/a%5Cb', 'DELETE')).toBe(200);
    expect(await statusOf('/a#b')).toBe(200);
    expect(seen()).toEqual([...targets, '/a%5Cb', '/a']);
    expect(under.index.replicas.size).toBe(0);
  });

  it.each([
    ['', ['/a/%2e%2e/%2e%2e/b', '/..%5Cb', '/a%00', '/a%zz']],
    [BLOCKS, ['/admin%5Cx', '/admin\\x', '/%5Cadmin/x', '/ad%09min/x', '/x.php%0A', '/x.php%0Ay', ...DOTS]],
    ['rules = [{ path = ["/own/*"], authorize = "origin" }]', ['/own%5Cx', ...DOTS]],
    ['rules = [{ path = ["/img*"], rewrite = "/files/$1" }]', ['/img..%5Csecret']],
  ])('is refused under %j if it could lead elsewhere', async (toml, targets) => {
    await begin(toml);
    for (const target of targets) expect(await statusOf(target), target).toBe(400);
    expect(seen()).toEqual([]);
  });

  it('obeys a rule that blocks, and passes one that does not apply', async () => {
    await begin(BLOCKS);
    for (const target of ['/admin/a%5Cb', '/x.php#a']) expect(await statusOf(target), target).toBe(403);
    for (const target of NAMES) expect(await statusOf(target), target).toBe(200);
  });

  it('stays within the base path, also as a destination', async () => {
    await begin('', '/dav');
    for (const target of DOTS) {
      expect(await statusOf(target), target).toBe(400);
      expect(await statusOf('/a', 'MOVE', `Destination: ${target}`), target).toBe(400);
    }
    expect(await statusOf('/a%5Cb', 'MOVE', 'Destination: /c%5Cd')).toBe(200);
    expect(origin.seen).toMatchObject([{ url: '/dav/a%5Cb', headers: { destination: '/dav/c%5Cd' } }]);
  });

  it('needs the credentials of a private site', async () => {
    await begin('private = true');
    for (const target of NAMES) expect(await statusOf(target), target).toBe(401);
    expect(seen()).toEqual([]);
  });
});

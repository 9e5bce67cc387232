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
const DOTS = [
  '/a/%2e%2e/b',
  '/a%2F..%2Fb',
  '/a/..%5Cb',
  '/a/.%09./b',
  '/a/..;%5Cb',
  '/a/..;/b',
  '/a/..%3Bx/b',
  '/a/%252e%252e/b',
];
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
    [BLOCKS, DOTS],
    ['', ['/a%5Cb;c%2Fd%252Fe%3Bf/g%09h/i%5Cj%252Fk;l']],
    ['rules = [{ path = ["*.css"], origin = "http://127.0.0.1:9" }]', ['/secret;.css']],
    ['rules = [{ path = ["/own/*"], authorize = "origin" }]', ['/own%5Cx', '/own;a/x', ...DOTS]],
    [
      'rules = [{ path = ["/img*"], rewrite = "/files/$1" }]',
      ['/img..%5Csecret', '/img..;/secret', '/img..%252Fsecret'],
    ],
  ])('is refused under %j if it could lead elsewhere', async (toml, targets) => {
    await begin(toml);
    for (const target of targets) expect(await statusOf(target), target).toBe(400);
    expect(seen()).toEqual([]);
  });

  it('obeys a rule that blocks, and passes one that does not apply', async () => {
    await begin(BLOCKS);
    const ofFolder = [
      '/admin/a%5Cb',
      '/admin%5Cx',
      '/admin\\x',
      '/%5Cadmin/x',
      '/ad%09min/x',
      '/admin;a/x',
      '/admin%3B/x',
      '/admin%252Fx',
    ];
    const ofFile = ['/x.php#a', '/x.php%0A', '/x.php%0Ay', '/x.php;a', '/x;jsessionid=.php'];
    for (const target of [...ofFolder, ...ofFile]) expect(await statusOf(target), target).toBe(403);
    for (const target of NAMES) expect(await statusOf(target), target).toBe(200);
  });

  it('is stored only if its readings agree on the rules', async () => {
    await begin('rules = [{ path = ["*.css"], lifetime = "1h" }, { path = ["/me/*"], bypass = true }]');
    const [contested, agreed] = [
      ['/account;.css', '/me;a/b'],
      ['/a;v=1/b', '/a;v=1/b.css', '/b.css;v=1', '//a%2Fb'],
    ];
    for (const target of contested) expect(await ask(target), target).toContain('detail=ambiguous-url');
    for (const target of agreed) await expect.poll(() => ask(target)).toContain('; hit');
    expect(seen()).toEqual([...contested, ...agreed]);
  });

  it('keeps the parameters of its last segment under the rules that they hide', async () => {
    await begin(`rules = [
      { path = ["/*.do"], rewrite = "/app/$1.do" },
      { path = ["/files/*"], rewrite = "/srv/$1" },
      { path = ["*.txt"], lifetime = "1h" },
      { path = ["/old/*"], respond = 301, location = "/new/$1" },
    ]`);
    for (const target of ['/login.do;jsessionid=1.a?b', '/files/a.txt;jsessionid=1'])
      await ask(target, 'POST');
    expect(seen()).toEqual(['/app/login.do;jsessionid=1.a?b', '/srv/a.txt;jsessionid=1']);
    expect(await ask('/old;a/b')).toMatch(/^location: \/new\/b\r$/im);
  });

  it('counts toward the limit of each reading', async () => {
    await begin('rules = [{ path = ["/api/*", "*/login"], rate = "2/1h" }]');
    const statuses = [];
    for (const target of ['/api;a/x', '/login;jsessionid=1', '/api;b/x', '/login;a'])
      statuses.push(await statusOf(target));
    expect(statuses).toEqual([200, 200, 429, 429]);
  });

  it('outdates its other readings when it is written', async () => {
    await begin('');
    await expect.poll(() => ask('/a/cart?b')).toContain('; hit');
    await ask('//a/cart;jsessionid=1?b', 'PUT');
    expect(await ask('/a/cart?b')).not.toContain('; hit');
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

import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { WaitLedger } from '../../../protocol/admin/advice/ledger.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

type Headers = Record<string, string>;

const RULES = [
  { path: ['/indexes/*'], lifetime: '0s' },
  { path: ['/pages/*'], lifetime: '1m' },
  { path: ['/admin/*'], bypass: true },
];
const FRESH = { 'cache-control': 'max-age=600' };

const waits = new WaitLedger();
let origin: OriginUnderTest;
let under: EdgeUnderTest;
beforeAll(async () => {
  origin = await startOrigin(() => undefined);
  const { rules = [] } = readSite({ id: 'www', hosts: ['*'], origin: origin.url, rules: RULES });
  under = await startEdge({ origin: origin.url, site: { rules }, deps: { waits } });
});
afterAll(async () => {
  await under.close();
  await origin.close();
});

interface Case {
  readonly fields?: Headers;
  readonly status?: number;
  readonly body?: () => string;
  readonly headers?: Headers;
  readonly method?: string;
  readonly folder?: string;
}

/** Requests a new URL twice, and returns the groups in which the requests were entered. */
async function twice({
  fields = {},
  status = 200,
  body = () => 'same',
  headers = {},
  method = 'GET',
  folder = '',
}: Case) {
  waits.forget(under.site.id);
  origin.handler = (request, response) => {
    const isCurrent = fields.etag !== undefined && request.headers['if-none-match'] === fields.etag;
    response.writeHead(isCurrent ? 304 : status, fields).end(isCurrent ? undefined : body());
  };
  const url = `${under.url}${folder}/${randomUUID()}`;
  for (let request = 0; request < 2; request += 1) {
    const reported = under.observations.length;
    await http({ url, headers, method });
    await expect.poll(() => under.observations.length, { interval: 5 }).toBeGreaterThan(reported);
  }
  return [...waits.read(under.site.id, performance.now())!.groups.values()];
}

describe('The reason for a wait', () => {
  it.each<[string, Case, Record<string, number>]>([
    ['a lifetime', { fields: FRESH }, { first: 1 }],
    ['no header', {}, { 'no-lifetime': 2 }],
    ['only a validator', { fields: { etag: '"1"' } }, { 'no-lifetime': 2 }],
    ['max-age=0', { fields: { 'cache-control': 'max-age=0', etag: '"1"' } }, { 'no-cache': 2 }],
    ['no-cache', { fields: { 'cache-control': 'no-cache' } }, { 'no-cache': 2 }],
    ['private', { fields: { 'cache-control': 'private, max-age=600' } }, { 'no-store': 2 }],
    ['Set-Cookie', { fields: { ...FRESH, 'set-cookie': 'a=1' } }, { 'set-cookie': 2 }],
    ['Vary: Cookie', { fields: { ...FRESH, vary: 'cookie' }, headers: { cookie: 'a=1' } }, { cookie: 1 }],
    ['a cookie that does not matter', { fields: FRESH, headers: { cookie: 'a=1' } }, { first: 1, cookie: 1 }],
    ['Vary: *', { fields: { ...FRESH, vary: '*' } }, { unstorable: 2 }],
    ['Authorization', { fields: FRESH, headers: { authorization: 'Bearer a' } }, { authorization: 2 }],
    ['a reload', { fields: FRESH, headers: { 'cache-control': 'no-cache' } }, { first: 1, reload: 1 }],
    ['a rule with the lifetime 0', { folder: '/indexes', fields: { etag: '"1"' } }, { first: 1, expired: 1 }],
    ['a cookie under a rule', { folder: '/pages', headers: { cookie: 'a=1' } }, { cookie: 2 }],
    ['a bypass', { folder: '/admin' }, { bypass: 2 }],
    ['POST', { method: 'POST' }, { method: 2 }],
    ['404', { status: 404 }, { error: 2 }],
  ])('follows from %s', async (_, given, expected) => {
    const groups = await twice(given);
    expect(Object.fromEntries(groups.map(({ reason, requests }) => [reason, requests]))).toEqual(expected);
  });
});

describe('The traits of a site', () => {
  it.each<[Case, string[]]>([
    [{ fields: FRESH }, []],
    [{ method: 'PUT' }, ['writes']],
    [{ status: 403, fields: { 'set-cookie': 'a=1' } }, ['sessions']],
    [{ folder: '/admin', headers: { authorization: 'Basic a' } }, ['secrets']],
  ])('follow from %j', async (given, traits) => {
    await twice(given);
    expect([...(waits.read(under.site.id, performance.now())?.traits ?? [])]).toEqual(traits);
  });
});

describe('The content of repeated fetches', () => {
  it.each<[string, Case, object]>([
    ['is equal if it is passed on', {}, { evidence: { equal: 1, changed: 0 }, bytes: 8 }],
    ['differs if it is passed on', { body: randomUUID }, { evidence: { equal: 0, changed: 1 } }],
    [
      'differs behind a constant Last-Modified',
      { body: randomUUID, fields: { 'last-modified': new Date(0).toUTCString() } },
      { evidence: { equal: 0, changed: 1 } },
    ],
    [
      'is not compared for clients with cookies',
      { headers: { cookie: 'a=1' } },
      { evidence: { equal: 0 }, withCookies: 2 },
    ],
  ])('%s', async (_, given, expected) => {
    expect(await twice(given)).toMatchObject([expected]);
  });
});

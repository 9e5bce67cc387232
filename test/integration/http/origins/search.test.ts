import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import type { OriginClient, OriginRequest } from '../../../../node/http/origins/origin.ts';
import { firstOf } from '../../../../node/http/semantics/fields.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { sliceOf } from '../../../../protocol/core/slices.ts';
import { verdictOn } from '../../../../protocol/replication/provenance/comparison.ts';
import { effectiveRulesOf } from '../../../../protocol/sites/effective-rules.ts';
import { siteWarnings } from '../../../../protocol/sites/warnings.ts';
import { http } from '../../../e2e/daemon.ts';
import { startEdge } from '../../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../../support/file-origin.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';

const MODIFIED = 'Mon, 05 Jan 2026 10:00:00 GMT';
const siteOf = (keys: object) => readSite({ id: 'a', hosts: ['a.test'], ...keys }) as unknown as Site;

describe('nextAfter404', () => {
  let own: FileOrigin;
  let mirror: FileOrigin;
  let urls: string[];
  let client: OriginClient;
  beforeEach(async () => {
    [own, mirror] = [new FileOrigin(), new FileOrigin()];
    [own.fields, mirror.fields] = [{ etag: '"same"' }, { etag: '"same"' }];
    urls = [await own.listen(), await mirror.listen()];
    mirror.put('/a', Buffer.from('mirror'));
    client = createOrigin({}, { clock: systemClock, log: silentLog, metrics: new CountingMetrics() });
  });
  afterEach(() => Promise.all([client.close(), own.close(), mirror.close()]));

  async function get(headers: Record<string, string> = {}, more: Partial<OriginRequest> = {}) {
    const site = siteOf({ origin: urls, nextAfter404: true });
    const request = { site, method: 'GET', host: 'a.test', path: '/a', headers: Object.entries(headers) };
    const response = await client.fetch({ ...request, ...more });
    let text = '';
    for await (const piece of response.body) text += piece;
    return { ...response, text, tag: firstOf(response.headers, 'etag') ?? '' };
  }

  it('moves on only for GET and HEAD, and holds no 404 against the first origin', async () => {
    for (let round = 0; round < 5; round += 1) expect((await get()).text).toBe('mirror');
    expect([own.requests.length, client.conditionOf(urls.slice(0, 1))]).toEqual([5, 'well']);
    expect((await get({}, { method: 'HEAD' })).status).toBe(200);
    expect((await get({}, { method: 'DELETE' })).status).toBe(404);
    expect((await get({}, { path: '/nowhere' })).status).toBe(404);
  });

  it.each([403, 410, 500, 503])('does not move on after %i, however often it comes', async (status) => {
    own.refuse = () => [status];
    for (let round = 0; round < 5; round += 1) expect((await get()).status).toBe(status);
    expect(mirror.requests).toEqual([]);
  });

  it('lets only the origin of a version confirm it', async () => {
    [own.fields, mirror.fields] = [{}, {}];
    const { tag } = await get();
    const unmarked = tag.replace(/-e\.\w+/, '');
    expect(await get({ 'if-none-match': tag })).toMatchObject({ status: 304, tag });
    expect((await get({ 'if-none-match': unmarked })).status).toBe(200);
    own.put('/a', Buffer.from('own'));
    expect(await get({ 'if-none-match': tag, 'if-modified-since': MODIFIED })).toMatchObject({
      text: 'own',
      tag: unmarked,
    });
    expect(own.requests.at(-1)).not.toHaveProperty('if-modified-since');
  });

  it.each([{ etag: '"same"' }, { etag: undefined, 'last-modified': MODIFIED }])(
    'sends a slice to the origin of its version, but lets no client choose: %j',
    async (fields) => {
      [own.fields, mirror.fields] = [fields, fields];
      const range = { range: 'bytes=1-2', 'if-range': (await get()).tag };
      expect((await get({ ...range, 'if-range': fields.etag ?? MODIFIED }, { fills: 'slice' })).status).toBe(
        404,
      );
      own.put('/a', Buffer.from('own'));
      expect(await get(range, { fills: 'slice' })).toMatchObject({
        status: 206,
        text: 'ir',
        tag: range['if-range'],
      });
      expect(await get(range)).toMatchObject({ status: 200, text: 'own' });
    },
  );

  it('shares the next response no further than the 404 before it', async () => {
    own.refuse = () => [404, { vary: 'Cookie, Accept-Encoding', 'cache-control': 'private' }];
    const { headers } = await get();
    expect(headers).toContainEqual(['vary', 'Cookie']);
    expect(headers).toContainEqual(['cache-control', expect.stringContaining('private')]);
  });

  /** Starts an edge. Returns a function that reads the first bytes of `/a`. */
  async function behindEdge(keys: object = {}) {
    const { rules } = siteOf({ origin: urls, nextAfter404: true, ...keys });
    const edge = await startEdge({
      origin: urls[0] ?? '',
      site: { ...(rules && { rules }) },
      options: { maxObjectBytes: 2 * MIB },
    });
    onTestFinished(() => edge.close());
    return async (headers = {}) =>
      String((await http({ url: `${edge.url}/a`, headers })).body.subarray(0, 3));
  }

  it.each([
    ['authorization', 6, {}],
    ['authorization', 9 * MIB, {}],
    ['authorization', 6, { authorize: 'origin' }],
    ['cookie', 6, {}],
    ['cookie', 6, { stripCookies: true }],
    ['private-token', 6, {}],
  ])('keeps what follows a 404 from a client with %s: %i bytes, %j', async (name, size, keys) => {
    own.put('/a', Buffer.alloc(size, 'own'));
    mirror.put('/a', Buffer.alloc(size, 'mirror'));
    own.refuse = (headers) => (headers[name] ? undefined : [404]);
    const employee = { [name]: 'a=1' };
    const read = await behindEdge(keys);
    expect([await read(), await read()]).toEqual(['mir', 'mir']);
    if (size < MIB && !('authorize' in keys)) expect(mirror.sent).toHaveLength(1);
    expect([await read(employee), await read(employee)]).toEqual(['own', 'own']);
    const cold = await behindEdge(keys);
    expect([await cold(employee), await cold(employee)]).toEqual(['own', 'own']);
    if ('authorize' in keys) expect(await cold()).toBe('mir');
  });

  it('stores a slice alike from the first response and from a range, so that audits agree', async () => {
    mirror.put('/a', Buffer.alloc(9 * MIB, 'mirror'));
    const { rules = [] } = siteOf({ origin: urls, nextAfter404: true });
    const options = { maxObjectBytes: 2 * MIB };
    const edge = await startEdge({ origin: urls[0] ?? '', site: { rules }, options });
    onTestFinished(() => edge.close());
    const read = async () => {
      await http({ url: `${edge.url}/a` });
      const find = () =>
        [...edge.index.replicas.values()].flat().find(({ key }) => sliceOf(key)?.index === 5);
      await expect.poll(find).toBeDefined();
      return find()!;
    };
    const cut = await read();
    await edge.index.drop(cut.key16, cut.variant);
    expect(verdictOn(cut, await read())).toBe('same');
  });

  it('stores nothing after a 404 for one token, or with no-store', async () => {
    mirror.fields = { 'cache-control': 'public, max-age=60' };
    own.refuse = ({ authorization }) => [authorization ? 404 : 401];
    const read = await behindEdge();
    expect([await read({ authorization: 'Bearer a' }), await read()]).toEqual(['mir', '']);
    own.refuse = () => [404, { 'cache-control': 'no-store' }];
    expect([await read(), await read(), mirror.sent.length]).toEqual(['mir', 'mir', 3]);
  });

  it('gives a later origin no credentials, and takes no cookie from it', async () => {
    mirror.fields = { 'set-cookie': 'session=theirs' };
    const requestHeaders = { 'x-key': 'secret', 'user-agent': 'secret' };
    const site = siteOf({ origin: urls, nextAfter404: true, requestHeaders });
    const sent = { ...requestHeaders, authorization: 'secret', cookie: 'secret', 'private-token': 'secret' };
    const { text, headers } = await get({ ...sent, accept: 'text/html' }, { site });
    expect(own.requests).toMatchObject([sent]);
    expect(mirror.requests).toMatchObject([{ accept: 'text/html' }]);
    expect(JSON.stringify(mirror.requests)).not.toContain('secret');
    expect([text, firstOf(headers, 'set-cookie')]).toEqual(['mirror', undefined]);
  });

  it('lets no rule turn the list into one for failover unnoticed', () => {
    const under = (rule: object) =>
      siteOf({ origin: urls, nextAfter404: true, rules: [{ path: ['/acme-*'], ...rule }] });
    expect(() => under({ nextAfter404: false })).toThrow(`write origin = "${urls[0]}"`);
    expect(siteWarnings([under({ origin: urls })]).join()).toMatch(/rule-1: .*Add nextAfter404 = true/);
    const stated = [true, false].map((nextAfter404) => under({ origin: urls, nextAfter404 }));
    expect(siteWarnings([...stated, under({ origin: urls[0] })])).toEqual([]);
  });

  it('invalidates stored responses when it is switched, or the order changes', () => {
    const tables = [
      { origin: urls },
      ...[urls, urls.toReversed()].map((origin) => ({ origin, nextAfter404: true })),
    ];
    const hashes = tables.map((keys) => effectiveRulesOf(siteOf(keys), 'a.test', '/a').configHash);
    expect(new Set(hashes).size).toBe(3);
  });

  it('is refused with an example for one origin, or a wrong value', () => {
    expect(() => siteOf({ origin: urls[0], nextAfter404: true })).toThrow(
      /nextAfter404 needs several origins, as in/,
    );
    expect(() => siteOf({ origin: urls, nextAfter404: 404 })).toThrow(/nextAfter404 = true/);
  });
});

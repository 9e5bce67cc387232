import { type ClientHttp2Session, connect } from 'node:http2';
import { text } from 'node:stream/consumers';
import { Client } from 'undici';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { variantOf } from '../../../node/http/semantics/vary.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { ONE } from './certificates.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

const HOST = 'a.test';
const KEY = `${HOST}/a` as ResourceKey;

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let clients: Readonly<Record<string, Client>>;
let session: ClientHttp2Session;
beforeEach(async () => {
  origin = await startOrigin((_message, response) => {
    response.writeHead(200, { 'cache-control': 'no-store' }).end('from the origin');
  });
  under = await startEdge({ origin: origin.url });
  const secure = `https://127.0.0.1:${(await listenOn(under.edge, ONE)).port}`;
  clients = {
    'HTTP/1.1': new Client(under.url),
    'HTTP/1.1 over TLS': new Client(secure, { connect: { rejectUnauthorized: false }, allowH2: false }),
  };
  session = connect(secure, { rejectUnauthorized: false });
});
afterEach(async () => {
  session.close();
  for (const client of Object.values(clients)) await client.close();
  await under.close();
  await origin.close();
});

/** Puts a replica into the index, bypassing the validation of messages and stored entries. */
async function store(protocol: string, ...fields: [name: string, value: string][]): Promise<void> {
  const key16 = key16Of(KEY, under.site.secret);
  const variant = variantOf([], () => [protocol === 'HTTP/1.1' ? 'http' : 'https']);
  const body = Buffer.from('from the store');
  await under.index.store(under.index.begin(KEY, key16, under.site.id), {
    variant,
    status: 200,
    content: await under.blobs.put(body),
    size: body.length,
    tags: [],
    headers: [['cache-control', 'max-age=60'], ['x-stored', 'yes'], ...fields],
    requestedAt: Date.now(),
    receivedAt: Date.now(),
    source: 'client',
  });
}

async function get(protocol: string, headers: Record<string, string>) {
  const client = clients[protocol];
  if (client) {
    const response = await client.request({ method: 'GET', path: '/a', headers: { host: HOST, ...headers } });
    return { body: await response.body.text(), stored: response.headers['x-stored'] };
  }
  const stream = session.request({ ':path': '/a', ':authority': HOST, ...headers });
  const stored = new Promise((resolve, reject) => {
    stream.once('response', (fields) => resolve(fields['x-stored']));
    stream.once('error', reject);
  });
  return { body: await text(stream), stored: await stored };
}

const FROM_STORE = { body: 'from the store', stored: 'yes' };
const FROM_ORIGIN = { body: 'from the origin', stored: undefined };

describe.each(['HTTP/1.1', 'HTTP/1.1 over TLS', 'HTTP/2'])(
  'Replicas with invalid headers over %s',
  (protocol) => {
    it.each([
      ['a plain request', {}],
      ['a request that bypasses the fast path', { 'cache-control': 'max-age=50' }],
    ])('drops the replica and serves %s from the origin', async (_, headers) => {
      await store(protocol);
      // Repeat the request until it is memoized and its response is prepared.
      for (let request = 0; request < 4; request += 1)
        expect(await get(protocol, headers)).toEqual(FROM_STORE);
      await store(protocol, ['x title', 'a']);
      for (let request = 0; request < 4; request += 1)
        expect(await get(protocol, headers)).toEqual(FROM_ORIGIN);
      expect(under.index.replicas.size).toBe(0);
      expect(under.metrics.counts.get('edge_lost_content_total INTERNAL')).toBe(1);
    });
  },
);

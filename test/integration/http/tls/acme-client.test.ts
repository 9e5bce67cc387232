import { freePort } from '../../../support/ports.ts';
import 'reflect-metadata';
import { createPublicKey, generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { Pkcs10CertificateRequest } from '@peculiar/x509';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { AcmeClient } from '../../../../node/http/tls/acme/client.ts';
import { inspectChain } from '../../../../node/http/tls/chain.ts';
import { Issuer } from '../../../acme/issuer.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { installed } from '../../../support/programs.ts';
import { selfSigned } from '../../../support/self-signed.ts';

// Pebble tests the usual course of an order. This stub has what Debian's Pebble lacks: ARI and failures.

interface Reply {
  readonly status?: number;
  readonly headers?: Record<string, string>;
  readonly body: unknown;
}
type Route = (payload: Record<string, unknown>) => Reply;

/** The key identifier, serial number and resulting id of the example in RFC 9773. */
const issuer = new Issuer('69885b6b87464041e1b37b847ba0ae2cde01c8d4');
const SERIAL = '0087654321';
const RENEWAL_ID = 'aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE';

const names = ['www.example.test'];
const terms = { names, notBefore: Date.now() - 1_000, notAfter: Date.now() + 3_600_000 };
const old = issuer.issue({ ...terms, serial: SERIAL });
const problem = (status: number, type: string, headers = {}): Reply => ({
  status,
  headers,
  body: { type: `urn:ietf:params:acme:error:${type}`, detail: `it is ${type}` },
});

describe.runIf(installed('openssl'))('AcmeClient', () => {
  const folder = scratch(afterAll);
  let base = '';
  let routes: Record<string, Route> = {};
  let orders: Record<string, unknown>[] = [];
  let closing = new AbortController();

  beforeAll(async () => {
    const files = selfSigned(folder);
    const cert = readFileSync(files.certificate, 'utf8');
    const server = createServer({ cert, key: readFileSync(files.key) }, async (request, response) => {
      const { payload = '' } = JSON.parse((await text(request)) || '{}');
      const route = routes[request.url!] ?? (() => problem(404, 'malformed'));
      const {
        status = 200,
        headers,
        body,
      } = route(JSON.parse(Buffer.from(payload, 'base64url').toString() || '{}'));
      response.writeHead(status, { 'replay-nonce': 'nonce', ...headers });
      response.end(typeof body === 'string' ? body : JSON.stringify(body));
    });
    await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
    base = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const system = getCACertificates();
    setDefaultCACertificates([cert]);
    return () => {
      setDefaultCACertificates(system);
      server.close().closeAllConnections();
    };
  });

  const directory = (...entries: string[]): Route => {
    const all = ['newNonce', 'newAccount', 'newOrder', 'revokeCert', ...entries];
    return () => ({ body: Object.fromEntries(all.map((name) => [name, `${base}/${name}`])) });
  };
  const authorization = (status: string, change = {}): Reply => ({
    body: { status, identifier: { value: names[0] }, challenges: [], ...change },
  });

  beforeEach(() => {
    let chain = '';
    const order = (): Reply => ({
      headers: { location: `${base}/order` },
      body: {
        status: chain ? 'valid' : 'ready',
        authorizations: [`${base}/authorization`],
        finalize: `${base}/finalize`,
        certificate: `${base}/certificate`,
      },
    });
    orders = [];
    closing = new AbortController();
    routes = {
      '/directory': directory('renewalInfo'),
      '/newNonce': () => ({ body: '' }),
      '/newAccount': () => ({ headers: { location: `${base}/account` }, body: {} }),
      '/newOrder': (payload) => {
        orders.push(payload);
        return order();
      },
      '/order': order,
      '/authorization': () => authorization('valid'),
      '/finalize': ({ csr }) => {
        const { publicKey } = new Pkcs10CertificateRequest(Buffer.from(String(csr), 'base64url'));
        chain = issuer.certify(createPublicKey(publicKey.toString('pem')), terms);
        return order();
      },
      '/certificate': () => ({ body: chain }),
    };
  });

  const client = () =>
    new AcmeClient({
      popKey: generateKeyPairSync('ed25519').privateKey,
      signal: closing.signal,
      nameInZones: async () => undefined,
      publish: async () => undefined,
    });
  const held = () => ({ ...old, directory: `${base}/directory` });
  const renew = () => client().order({ acme: held(), names, replaces: old.certificate, prefersHttp: false });

  it('reads the renewal window of a certificate, and when to ask again', async () => {
    const suggestedWindow = { start: '2030-01-02T04:00:00Z', end: '2030-01-03T04:00:00Z' };
    routes[`/renewalInfo/${RENEWAL_ID}`] = () => ({
      headers: { 'retry-after': '21600' },
      body: { suggestedWindow },
    });
    expect(await client().advise(held())).toEqual({
      window: { start: Date.UTC(2030, 0, 2, 4), end: Date.UTC(2030, 0, 3, 4) },
      retryAfterMs: 21_600_000,
    });
    suggestedWindow.end = suggestedWindow.start;
    await expect(client().advise(held())).rejects.toThrow('suggestedWindow is invalid');
  });

  it('names the certificate that an order replaces, and orders without it if that is refused', async () => {
    const accept = routes['/newOrder']!;
    routes['/newOrder'] = (payload) => {
      const reply = accept(payload);
      return payload.replaces ? problem(409, 'alreadyReplaced') : reply;
    };
    const pair = await renew();
    expect(orders.map(({ replaces }) => replaces)).toEqual([RENEWAL_ID, undefined]);
    expect(() => inspectChain({ ...pair, names }, Date.now())).not.toThrow();
  });

  it('uses no ARI with an authority that lacks it', async () => {
    routes['/directory'] = directory();
    await renew();
    expect(orders).toEqual([{ identifiers: [{ type: 'dns', value: names[0] }] }]);
    expect((await client().advise(held())).window).toBeUndefined();
  });

  it('accepts that a certificate is revoked already', async () => {
    routes['/revokeCert'] = () => problem(403, 'unauthorized');
    await expect(client().revoke(held())).rejects.toMatchObject({ code: 'ACME_REFUSED' });
    routes['/revokeCert'] = () => problem(400, 'alreadyRevoked');
    await expect(client().revoke(held())).resolves.toBeUndefined();
  });

  it('orders again if the open order has become invalid', async () => {
    routes['/old'] = () => ({ body: { status: 'invalid', authorizations: [], finalize: base } });
    const kept: unknown[] = [];
    await client().order({
      acme: held(),
      names,
      replaces: undefined,
      prefersHttp: false,
      open: { url: `${base}/old`, key: '', csr: '' },
      keep: async (placed) => void kept.push(placed?.url),
    });
    expect(kept).toEqual([undefined, `${base}/order`]);
  });

  it('stops waiting for the authority when the daemon closes', async () => {
    routes['/order'] = () => {
      closing.abort();
      return { body: {} };
    };
    await expect(renew()).rejects.toMatchObject({ code: 'CANCELLED' });
  });

  it.each<[string, string, Reply, object]>([
    [
      'a rate limit',
      '/newOrder',
      problem(429, 'rateLimited', { 'retry-after': '3600' }),
      { code: 'ACME_RATE_LIMITED', message: 'it is rateLimited', data: { retryAfterMs: 3_600_000 } },
    ],
    ['a refused name', '/newOrder', problem(400, 'rejectedIdentifier'), { code: 'ACME_REFUSED' }],
    ['endless bad nonces', '/newAccount', problem(400, 'badNonce'), { code: 'ACME_REFUSED' }],
    ['an outage', '/finalize', { status: 503, body: '<html>' }, { code: 'ACME_UNREACHABLE' }],
    ['a page as the directory', '/directory', { body: '<html>' }, { code: 'ACME_UNREACHABLE' }],
    ['a huge response', '/certificate', { body: 'x'.repeat(300_000) }, { code: 'ACME_UNREACHABLE' }],
    ['a page as the chain', '/certificate', { body: '<html>' }, { code: 'ACME_UNREACHABLE' }],
    ['a refused request', '/finalize', problem(400, 'badCSR'), { message: 'it is badCSR' }],
    ['a huge chain', '/certificate', { body: 'x'.repeat(40_000) }, { code: 'ACME_CERTIFICATE' }],
    ['an account without a URL', '/newAccount', { body: {} }, { code: 'ACME_UNREACHABLE' }],
    [
      'a challenge for another name',
      '/authorization',
      authorization('pending', { identifier: { value: 'other.test' } }),
      { code: 'ACME_REFUSED' },
    ],
    [
      'a name without a usable challenge',
      '/authorization',
      authorization('pending'),
      { code: 'ACME_DNS_CHALLENGE' },
    ],
  ])('reports %s with a code', async (_, path, reply, error) => {
    routes[path] = () => reply;
    await expect(renew()).rejects.toMatchObject(error);
  });
});

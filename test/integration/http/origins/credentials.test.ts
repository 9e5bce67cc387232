import { describe, expect, it } from 'vitest';
import { printProblem } from '../../../../protocol/core/problems.ts';
import { routesOf } from '../../../../protocol/sites/origins.ts';
import type { Handler } from '../origin.ts';
import { edgeFor, replying, server } from './rig.ts';

describe('A secret', () => {
  it('is reported while it is missing or malformed, and is read again after a reload', async () => {
    const origin = await server(replying(200));
    const auth = 'originAuth = { kind = "header", name = "x-key", secret = "key" }';
    const edge = await edgeFor(`origin = "${origin.url}"\n${auth}`);
    const problems = () => edge.secrets.problemsOf(routesOf(edge.site)).map(printProblem);
    expect(await edge.get('/')).toMatchObject({
      status: 502,
      text: expect.stringContaining('ORIGIN_SECRET'),
    });
    expect(problems()).toEqual([expect.stringMatching(/^the secret "key" is missing: write it to .*key$/)]);
    edge.write('key', 'sesame\r\nx-admin: 1');
    expect(problems()).toEqual([
      'the secret "key" is malformed: write one line with the value of the header',
    ]);
    for (const [value, reloads] of [
      ['one', false],
      ['two', false],
      ['three', true],
    ] as const) {
      edge.write('key', value);
      if (reloads) edge.secrets.reload();
      await edge.get('/');
    }
    expect(origin.seen.map(({ headers }) => headers['x-key'])).toEqual(['one', 'one', 'three']);
    expect(problems()).toEqual([]);
  });
});

describe('A bucket', () => {
  async function bucket(handler: Handler) {
    const origin = await server(handler);
    const auth = 'originAuth = { kind = "s3", region = "eu-central-1", secret = "bucket" }';
    return {
      origin,
      edge: await edgeFor(`origin = "${origin.url}/files"\n${auth}`, { bucket: 'KEY:SECRET:TOKEN' }),
    };
  }

  it("gets a signed request for the object, and nothing of the client's that S3 would obey", async () => {
    const { origin, edge } = await bucket(replying(200));
    await edge.get('/a+b%20(1)%7e.txt?acl', {
      authorization: 'Bearer mine',
      'x-amz-request-payer': 'requester',
    });
    const [{ url, headers } = { url: '', headers: {} }] = origin.seen;
    expect(url).toBe('/files/a%2Bb%20%281%29~.txt');
    expect(headers).toMatchObject({
      authorization: expect.stringMatching(/^AWS4-HMAC-SHA256 Credential=KEY\/\d{8}\/eu-central-1\/s3\//),
      'x-amz-security-token': 'TOKEN',
    });
    expect(headers).not.toHaveProperty('x-amz-request-payer');
  });

  it.each([
    ['GET', '/', 403],
    ['GET', '/?list-type=2', 403],
    ['GET', '//', 403],
    ['GET', '/a%2Fb', 403],
    ['PUT', '/a', 405],
    ['DELETE', '/a', 405],
  ])('never gets %s %s', async (method, path, status) => {
    const { origin, edge } = await bucket(replying(200));
    expect((await edge.get(path, {}, method)).status).toBe(status);
    expect(origin.seen).toEqual([]);
  });

  it.each([
    [200, '<ListBucketResult>KEY', 403, 0],
    [404, '<Code>NoSuchKey</Code>KEY', 404, 0],
    [403, '<Code>AccessDenied</Code>KEY', 403, 0],
    [403, '<Code>SignatureDoesNotMatch</Code>KEY TOKEN', 502, 1],
  ])('does not show the client the XML of %i %s', async (sent, xml, status, problems) => {
    const { edge } = await bucket(replying(sent, { 'content-type': 'application/xml' }, xml));
    expect(await edge.get('/a')).toMatchObject({ status, text: expect.not.stringMatching(/KEY|TOKEN/) });
    expect(edge.secrets.problemsOf(routesOf(edge.site))).toHaveLength(problems);
  });
});

describe('A registry with tokens', () => {
  async function registry(toml: string, password = 'user:right') {
    const valid = new Set<string>();
    const service = await server(({ url = '', headers }, response) => {
      if (headers.authorization !== `Basic ${btoa('user:right')}`) return void response.writeHead(401).end();
      const token = `${new URL(url, service.url).searchParams.get('scope')}#${service.seen.length}`;
      if (!token.includes('foreign')) valid.add(`Bearer ${token}`);
      response.end(JSON.stringify({ token, expires_in: 300 }));
    });
    const origin = await server(({ url = '', headers: { authorization = '' } }, response) => {
      const scope = `repository:${url.split('/')[2]}:pull`;
      const challenge = `Bearer realm="${service.url}/token",service="registry",scope="${scope}"`;
      const isValid = valid.has(authorization) && authorization.includes(scope);
      response.writeHead(isValid ? 200 : 401, isValid ? {} : { 'www-authenticate': challenge }).end();
    });
    const auth = 'originAuth = { kind = "registry", secret = "login" }';
    const edge = await edgeFor(`origin = "${origin.url}"\n${auth}\n${toml}`, { login: password });
    const pull = async (repository: string, name = 'v1') =>
      (await edge.get(`/v2/${repository}/blobs/${name}`)).status;
    return { valid, service, origin, edge, pull };
  }
  const LISTED = 'follow = ["127.0.0.1"]';

  it('is asked with one token per repository, until that expires or is revoked', async () => {
    const { valid, service, origin, edge, pull } = await registry(LISTED);
    expect(await Promise.all([pull('a', '1'), pull('a', '2'), pull('a', '3'), pull('b')])).toEqual([
      200, 200, 200, 200,
    ]);
    expect(service.seen).toHaveLength(2);
    const before = origin.seen.length;
    await pull('a');
    edge.skip(300_000);
    await pull('a');
    expect([service.seen.length, origin.seen.length - before]).toEqual([3, 2]);
    valid.clear();
    expect([await pull('a'), service.seen.length]).toEqual([200, 4]);
  });

  it('never challenges the client', async () => {
    const { edge } = await registry(LISTED);
    expect((await edge.get('/v2/')).status).toBe(200);
    const { status, headers } = await edge.get('/v2/foreign/manifests/v1');
    expect([status, headers['www-authenticate']]).toEqual([403, undefined]);
  });

  it('reports a wrong password without showing it', async () => {
    const { edge, pull } = await registry(LISTED, 'user:wrong');
    expect(await pull('a')).toBe(502);
    expect(edge.secrets.problemsOf(routesOf(edge.site)).map(printProblem)).toEqual([
      'the origin refuses the secret "login" (status 401 of the token service): correct its file, and send SIGHUP',
    ]);
  });

  it('cannot send the PoP to a private address with its challenge', async () => {
    const { service, pull } = await registry('follow = ["*"]');
    expect([await pull('a'), service.seen]).toEqual([502, []]);
  });
});

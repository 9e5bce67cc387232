import { describe, expect, it } from 'vitest';
import { printProblem } from '../../../../protocol/core/problems.ts';
import { routesOf } from '../../../../protocol/sites/origins.ts';
import type { Handler } from '../origin.ts';
import { edgeFor, replying, server } from './rig.ts';

async function bucket(handler: Handler, toml = 'originAuth.secret = "bucket"') {
  const origin = await server(handler);
  const edge = await edgeFor(`origin = "${origin.url}/files"\npreset = "s3"\n${toml}`, {
    bucket: 'KEY:SECRET:old',
  });
  return { origin, edge, problems: () => edge.secrets.problemsOf(routesOf(edge.site)).map(printProblem) };
}

const error = (status: number, code: string, headers = {}, more = ''): Handler =>
  replying(status, headers, `<Error><Code>${code}</Code>${more}</Error>`);

/** Each object contains its key. */
const objects =
  (keys: string[], headers = {}): Handler =>
  (request, ...rest) => {
    const key = decodeURIComponent(request.url ?? '').slice('/files/'.length);
    return (keys.includes(key) ? replying(200, headers, key) : error(403, 'AccessDenied', headers))(
      request,
      ...rest,
    );
  };

describe('The preset s3', () => {
  it('refuses to send the present object in place of a version or a part', async () => {
    const { edge } = await bucket(objects(['a']));
    const statuses = [];
    for (const query of ['?v=1', '?versionId=1', '?x-id=GetObject&partNumber=2'])
      statuses.push((await edge.get(`/a${query}`)).status);
    expect(statuses).toEqual([200, 400, 400]);
  });

  it.each(['GET', 'HEAD'])('reads a renewed session token after a refusal of %s', async (method) => {
    const { edge, problems } = await bucket((request, ...rest) =>
      (request.headers['x-amz-security-token'] === 'new' ? replying(200) : error(400, 'ExpiredToken'))(
        request,
        ...rest,
      ),
    );
    for (const text of ['KEY:SECRET:old', '']) {
      edge.write('bucket', text);
      expect([(await edge.get('/a', {}, method)).status, problems()]).toEqual([
        502,
        [expect.stringContaining('ExpiredToken')],
      ]);
    }
    edge.write('bucket', 'KEY:SECRET:new');
    const responses = await Promise.all(['/a', '/b'].map((path) => edge.get(path, {}, method)));
    expect([responses.map(({ status }) => status), problems()]).toEqual([[200, 200], []]);
  });

  it.each([
    ['(Unauthorized): correct its file', error(401, 'Unauthorized')],
    ['synchronize the clock', error(403, 'RequestTimeTooSkewed')],
    [
      'the region eu-west-1): name that region',
      error(301, 'PermanentRedirect', { 'x-amz-bucket-region': 'eu-west-1' }),
    ],
    [
      'the region eu-west-2): name that region',
      error(400, 'AuthorizationHeaderMalformed', {}, '<Region>eu-west-2</Region>'),
    ],
  ])('reports "%s"', async (text, handler) => {
    const { edge, problems } = await bucket(handler);
    expect([(await edge.get('/a')).status, problems()]).toEqual([502, [expect.stringContaining(text)]]);
  });

  it('names the wrong region of a public bucket', async () => {
    const { edge } = await bucket(error(301, 'PermanentRedirect'), '');
    expect(await edge.get('/a')).toMatchObject({
      status: 502,
      text: expect.stringContaining('ORIGIN_REGION'),
    });
  });

  it.each([
    [2, 200],
    [3, 503],
  ])('answers %i times SlowDown with %i', async (times, status) => {
    let seen = 0;
    const { edge } = await bucket((...args) =>
      (++seen <= times ? error(503, 'SlowDown') : replying(200))(...args),
    );
    expect([(await edge.get('/a')).status, seen]).toEqual([status, 3]);
  });

  it.each([
    ['private, max-age=0', 'x-goog-generation', 1],
    ['private', 'x-goog-generation', 2],
    ['private, max-age=0', 'x-amz-request-id', 2],
  ])('fetches an object with "%s" and %s %i times', async (value, name, fetches) => {
    const { origin, edge } = await bucket(
      objects(['a'], { 'cache-control': value, expires: new Date().toUTCString(), [name]: '1' }),
    );
    for (const _ of ['first', 'second']) await edge.get('/a');
    expect(origin.seen).toHaveLength(fetches);
  });

  it.each([
    ['AmazonS3', ['a b', 'a+b', 'c++', 403]],
    ['MinIO', ['a+b', 'a+b', 'c++', 403]],
  ])('reads a plus sign as %s does, but not past a rule', async (name, expected) => {
    const { edge } = await bucket(
      objects(['a b', 'a+b', 'c++', 'top secret'], { server: name }),
      'rules = [{ path = ["/top%20*"], respond = 403 }]',
    );
    const responses = await Promise.all(
      ['/a+b', '/a%2Bb', '/c++', '/top+secret'].map((path) => edge.get(path)),
    );
    expect(responses.map(({ status, text }) => (status === 200 ? text : status))).toEqual(expected);
  });

  it('leaves CORS to the bucket, also for errors', async () => {
    const cors = { 'access-control-allow-origin': 'https://app.test' };
    const { origin, edge } = await bucket(objects(['a'], cors));
    const from = { origin: 'https://app.test' };
    expect(
      await edge.get('/a', { ...from, 'access-control-request-method': 'GET' }, 'OPTIONS'),
    ).toMatchObject({ status: 200, headers: cors });
    expect(origin.seen[0]?.headers).not.toHaveProperty('authorization');
    expect(await edge.get('/missing', from)).toMatchObject({ status: 403, headers: cors });
  });

  it.each([
    ['', ''],
    ['follow = ["127.0.0.1"]', '//www.test'],
  ])('redirects to a folder that has an index page (%s)', async (toml, host) => {
    const { edge } = await bucket(objects(['docs/index.html', 'v1.2/index.html']), toml);
    for (const [path, location] of [
      ['/docs?a=1', '/docs/?a=1'],
      ['/docs', '/docs/'],
      ['/v1.2', '/v1.2/'],
    ] as const)
      expect(await edge.get(path)).toMatchObject({ status: 302, headers: { location: host + location } });
    expect((await edge.get('/other')).status).toBe(403);
  });
});

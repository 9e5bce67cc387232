import { describe, expect, it } from 'vitest';
import { printProblem } from '../../../../protocol/core/problems.ts';
import { routesOf } from '../../../../protocol/sites/origins.ts';
import { Hub, Machine } from '../../../support/hub.ts';
import type { Handler } from '../origin.ts';
import { edgeFor, FRESH, replying, server } from './rig.ts';

const TAG = '/v2/app/manifests/latest';
const LOGIN = 'originAuth.secret = "login"';

async function mirrorOf(handler: Handler, toml = '') {
  const origin = await server(handler);
  const edge = await edgeFor(`origin = "${origin.url}"\npreset = "oci"\nfollow = ["127.0.0.1"]\n${toml}`, {
    login: 'user:old',
  });
  const expire = async () => {
    await edge.edge.fills.written();
    edge.demand.push(61_000);
  };
  return { origin, edge, expire };
}

describe('A mirror of Docker Hub', () => {
  async function mirror(toml = '') {
    const hub = new Hub(100);
    const state: { failure?: Handler } = {};
    const digest = hub.push('app');
    const rig = await mirrorOf((request, response, ...rest) => {
      if (state.failure) return state.failure(request, response, ...rest);
      const { status, headers, text } = hub.respond(request.method ?? '', request.url ?? '');
      response.writeHead(status, headers).end(text);
    }, toml);
    const machine = () => new Machine((method, path, headers) => rig.edge.get(path, headers, method));
    return { ...rig, hub, state, digest, machine };
  }

  it('pulls nothing for clients that poll, also when the tag moves', async () => {
    const { hub, digest, machine, expire } = await mirror();
    const polled = await Promise.all(Array.from({ length: 6 }, () => machine().poll('app')));
    expect([new Set(polled), hub.pulls]).toEqual([new Set([digest]), 0]);
    await machine().pull('app', 'podman');
    await expire();
    expect(await machine().poll('app')).toBe(digest);
    const moved = hub.push('app');
    await expire();
    expect([await machine().poll('app'), hub.pulls]).toEqual([moved, 2]);
  });

  it.each(['', 'authorize = "origin"'])(
    'pulls each manifest once for a crowd of all clients (%s)',
    async (toml) => {
      const { hub, machine, expire } = await mirror(toml);
      const crowd = async () =>
        new Set(
          await Promise.all(
            Array.from({ length: 12 }, (_, at) => machine().pull('app', at % 2 ? 'podman' : 'docker')),
          ),
        );
      expect([await crowd(), hub.pulls]).toEqual([new Set(['amd64 1']), 2]);
      hub.push('app');
      await expire();
      expect([await crowd(), hub.pulls]).toEqual([new Set(['amd64 2']), 4]);
    },
  );

  it('has one variant for all orders of Accept', async () => {
    const { origin, machine } = await mirror();
    const client = machine();
    for (let round = 0; round < 4; round++) await client.pull('app', 'podman');
    expect(origin.seen.filter(({ url }) => url === TAG)).toHaveLength(1);
  });

  it.each([429, 503])(
    'serves a tag that Docker has pulled once if the registry responds with %i',
    async (status) => {
      const { origin, state, machine, expire } = await mirror();
      await machine().pull('app');
      await expect.poll(() => origin.seen.filter(({ url }) => url === TAG)).toHaveLength(2);
      await machine().poll('app');
      await expire();
      state.failure = replying(status);
      for (const as of ['docker', 'podman'] as const) expect(await machine().pull('app', as)).toBe('amd64 1');
    },
  );

  it('serves the old image of a moved tag while no pulls remain', async () => {
    const { hub, machine, expire } = await mirror();
    hub.limit = 2;
    await machine().pull('app', 'podman');
    hub.push('app');
    await expire();
    for (const as of ['docker', 'podman'] as const) expect(await machine().pull('app', as)).toBe('amd64 1');
  });

  it('passes on that a tag is gone', async () => {
    const { edge, state, expire } = await mirror();
    await edge.get(TAG);
    await expire();
    state.failure = replying(404, {}, 'MANIFEST_UNKNOWN');
    expect((await edge.get(TAG, {}, 'HEAD')).status).toBe(404);
    expect(await edge.get(TAG)).toMatchObject({ status: 404, text: 'MANIFEST_UNKNOWN' });
  });

  it("refuses another registry's name with the rule of the manual", async () => {
    const { edge } = await mirror('rules = [{ query = ["ns", "!ns=docker.io"], respond = 404 }]');
    const statuses = [];
    for (const query of ['', '?ns=docker.io', '?ns=ghcr.io'])
      statuses.push((await edge.get(TAG + query)).status);
    expect(statuses).toEqual([200, 200, 404]);
  });
});

it.each(['GET', 'HEAD'])(
  'answers %s of a site that states no addresses with a stale response until the Retry-After of a 429',
  async (method) => {
    const origin = await server((...args) =>
      (origin.seen.length === 2 ? replying(429, { 'retry-after': '600' }) : replying(200, FRESH, 'page'))(
        ...args,
      ),
    );
    const edge = await edgeFor(`origin = "${origin.url}"\nclientAddress = false\nstaleIfError = "1h"`);
    await edge.get('/');
    await edge.edge.fills.written();
    edge.demand.push(61_000);
    for (const [skipMs, requests] of [
      [0, 2],
      [300_000, 2],
      [300_000, 3],
    ] as const) {
      edge.skip(skipMs);
      expect([(await edge.get('/', {}, method)).status, origin.seen.length]).toEqual([200, requests]);
    }
  },
);

describe('A registry with its own token service', () => {
  /** Its challenge has no scope. */
  const registry =
    (realm?: string): Handler =>
    ({ url = '', headers }, response) => {
      const { pathname, searchParams } = new URL(url, 'http://registry.test');
      if (!/\/(?:manifests|blobs)\//.test(pathname))
        response.writeHead(200, FRESH).end(JSON.stringify({ token: searchParams.get('scope') }));
      else if (headers.authorization === 'Bearer repository:app:pull') response.end('manifest');
      else
        response
          .writeHead(401, {
            'www-authenticate': `Bearer realm="http://${realm ?? headers.host}/service/token"`,
          })
          .end();
    };

  it.each(['/service/token', '/jwt/auth', '/v2/token', '/service/%74oken', '/token/'])(
    'gives tokens at %s to its users, and never that of the PoP',
    async (path) => {
      const { origin, edge } = await mirrorOf(registry(), `authorize = "origin"\n${LOGIN}`);
      for (const headers of [{}, {}, { authorization: 'Basic mine' }])
        expect((await edge.get(`${path}?scope=a`, headers)).text).toBe('{"token":"a"}');
      expect((await edge.get('/api/v2.0/users')).status).toBe(404);
      expect(origin.seen.map(({ headers }) => headers.authorization)).toEqual([
        undefined,
        undefined,
        'Basic mine',
      ]);
      const own = await mirrorOf(registry(), LOGIN);
      expect([(await own.edge.get(path)).status, own.origin.seen]).toEqual([404, []]);
    },
  );

  it("is asked for the scope of the repository, also if the realm has the site's name", async () => {
    const { edge } = await mirrorOf(registry('localhost'), LOGIN);
    expect((await edge.get('/v2/app/manifests/auth', { host: 'localhost' })).text).toBe('manifest');
  });

  it('gets an anonymous login if the origin redirects to it', async () => {
    const other = await server(registry());
    const { edge } = await mirrorOf(replying(307, { location: other.url + TAG }), LOGIN);
    expect((await edge.get('/v2/alias/manifests/latest')).text).toBe('manifest');
    expect(JSON.stringify(other.seen.map(({ headers }) => headers))).not.toContain('Basic');
  });
});

describe('ECR', () => {
  it('has its expired password reported and read again, and its tags served meanwhile', async () => {
    let password = 'user:old';
    const denied = (message: string) => JSON.stringify({ errors: [{ code: 'DENIED', message }] });
    const { edge, expire } = await mirrorOf(({ url, headers: { authorization } }, response) => {
      if (!authorization) response.writeHead(401, { 'www-authenticate': 'Basic realm="ecr"' }).end();
      else if (authorization !== `Basic ${btoa(password)}`)
        response
          .writeHead(403)
          .end(denied('Your authorization token has expired. Reauthenticate and try again.'));
      else if (url === TAG) response.end(password);
      else response.writeHead(403).end(denied('not authorized'));
    }, LOGIN);
    const state = async (path = TAG) => [
      (await edge.get(path)).text,
      ...edge.secrets.problemsOf(routesOf(edge.site)).map(printProblem),
    ];
    await edge.get(TAG);
    expect(await state('/v2/other/manifests/v1')).toEqual([denied('not authorized')]);
    password = 'user:new';
    await expire();
    expect(await state()).toEqual(['user:old', expect.stringContaining('it has expired')]);
    edge.write('login', password);
    expect(await state()).toEqual(['user:new']);
  });

  it('links to the next page at the PoP', async () => {
    const next = (host = '') => `<http://${host}/v2/app/tags/list?last=a%2Fb>; rel="next"`;
    const { edge } = await mirrorOf(
      ({ headers }, response) => void response.writeHead(200, { link: next(headers.host) }).end(),
    );
    expect((await edge.get('/v2/app/tags/list')).headers.link).toBe(next('www.test'));
  });
});

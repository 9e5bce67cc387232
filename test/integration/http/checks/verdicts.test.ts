import { readdirSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { clusterChecks, summarize } from '../../../../node/admin/monitor/checks.ts';
import { printChecks } from '../../../../node/admin/rpc/results/checks.ts';
import { RULES_MAX } from '../../../../protocol/admin/checks/messages.ts';
import { type Application, Crowd, resultsOf } from './crowd.ts';

type Visit = readonly [path: string, cookies?: Record<string, string>];

const LIFETIME = '[[rules]]\nlifetime = "10m"\n';
const STRIP = '[[rules]]\nstripCookies = true';
const FRESH = { 'cache-control': 'max-age=600' };
const times = (length: number, visit: (at: number) => Visit): Visit[] =>
  Array.from({ length }, (_, at) => visit(at));
/** Enough equal responses for a verdict. */
const LOGO = times(105, (at) => ['/logo.png', { _ga: `${at}` }]);

async function tried(toml: string, application: Application, visits: readonly Visit[]) {
  const crowd = await Crowd.start(`${toml}\ntrial = true`, application);
  onTestFinished(() => crowd.under.close());
  const bodies: Buffer[] = [];
  for (const [at, [path, cookies = {}]] of visits.entries())
    bodies.push((await crowd.get({ ...crowd.visitor(at), cookies }, path)).body);
  const results = resultsOf(crowd.under);
  return { ...results.trials[0]!, crowd, bodies, text: printChecks({ ...results, unreachable: [] }).join() };
}

describe('A harmful rule beside a popular logo', () => {
  const exports =
    (bytes: number): Application =>
    ({ query }) => ({ body: (query.get('id') ?? '').padEnd(bytes) });
  const photo: Application = ({ cookies }) =>
    cookies.user
      ? { body: 'sharp', headers: { 'cache-control': 'private' } }
      : { body: 'blurred', headers: FRESH };

  it.each<[string, string, Application, Visit[], string]>([
    [
      'all have a session, and some sign in',
      LIFETIME,
      ({ cookies }) => ({ body: cookies.sid === '3' ? 'Ann' : 'anonymous' }),
      times(6, (at) => ['/a', { sid: `${at}` }]),
      'wrong',
    ],
    [
      'all send one parameter',
      `${LIFETIME}key.query = []`,
      ({ query }) => ({ body: query.get('w') ?? 'original' }),
      times(3, () => ['/a?w=200']),
      'wrong',
    ],
    [
      'the origin needs that parameter',
      `${LIFETIME}key.query = []`,
      ({ query }) => ({ body: 'a', status: query.has('w') ? 200 : 400 }),
      times(3, () => ['/a?w=200', { _ga: '1' }]),
      'not-proven',
    ],
    [
      'all have one cookie',
      `${LIFETIME}key.cookies = []`,
      ({ cookies }) => ({ body: cookies.adult ? 'film' : 'age gate' }),
      times(3, () => ['/a', { adult: '1' }]),
      'wrong',
    ],
    [
      'exports of 1.2 MB have no validator',
      `${LIFETIME}key.query = []`,
      exports(1_200_000),
      times(12, (at) => [`/a?id=${at}`]),
      'wrong',
    ],
    [
      'they are too large to hash',
      `${LIFETIME}key.query = []`,
      exports(9_000_000),
      times(2, (at) => [`/a?id=${at}`]),
      'not-proven',
    ],
    [
      'two bodies have one validator',
      '[[rules]]\nlifetime = "0s"',
      ({ headers }) => ({ body: `${headers['x-forwarded-for']}`, headers: { etag: '"1"' } }),
      [['/a'], ['/a']],
      'not-proven',
    ],
    ['a photo is blurred without cookies', STRIP, photo, [['/a', { user: 'ann' }]], 'not-proven'],
    [
      'a public file depends on a cookie',
      STRIP,
      ({ cookies }) => ({ body: cookies.theme ?? 'light', headers: FRESH }),
      [['/a', { theme: 'dark' }]],
      'wrong',
    ],
    [
      'the only user comes before all others',
      LIFETIME,
      photo,
      [['/a', { user: 'ann' }], ['/a'], ['/a']],
      'not-proven',
    ],
  ])('is not safe if %s', async (_, toml, application, visits, verdict) => {
    const withLogo: Application = (asking, crowd) =>
      asking.path === '/logo.png' ? { body: 'logo', headers: FRESH } : application(asking, crowd);
    const trial = await tried(toml, withLogo, [...LOGO, ...visits]);
    expect(trial.verdict).toBe(verdict);
    expect(trial.compared).toBeGreaterThan(100);
    expect(trial.text).toMatch(/(for example|such as) \/a/);
  });
});

describe('A harmless rule, for visitors with cookies,', () => {
  it.each([
    [LIFETIME, {}],
    [LIFETIME, FRESH],
    [STRIP, FRESH],
    [`${LIFETIME}key = { query = [], cookies = [] }`, {}],
    ['[[rules]]\nlifetime = "0s"', { etag: '"1"' }],
  ])('becomes safe: %j with %j', async (toml, headers) => {
    const trial = await tried(toml, () => ({ body: 'logo', headers }), LOGO);
    expect(trial).toMatchObject({ verdict: 'safe', urls: 1, pops: 1, paths: ['*.png'], originRequests: 1 });
  });

  const PATHS: Record<string, string> = {
    conda: '/a.conda',
    go: '/a/@v/v1.0.0.zip',
    hls: '/a/1.ts',
    maven: '/a.jar',
    nextjs: '/_next/static/a.js',
    oci: '/v2/a/manifests/latest',
    pypi: '/a.whl',
    vod: '/a/1.ts',
  };
  // That of model hubs stores nothing by rules.
  const presets = readdirSync(new URL('../../../../node/cluster/presets', import.meta.url)).filter(
    (file) => file !== 'huggingface.toml',
  );

  it.each(presets.map((file) => file.replace('.toml', '')))('becomes safe: the preset %s', async (name) => {
    const headers = {
      etag: '"1"',
      'content-type': 'application/octet-stream',
      ...(name === 'nextjs' && FRESH),
    };
    const visits = times(105, (at) => [PATHS[name] ?? '/logo.png', { _ga: `${at}` }]);
    expect((await tried(`preset = "${name}"`, () => ({ body: 'file', headers }), visits)).verdict).toBe(
      'safe',
    );
  });

  it.each(['preset = "wordpress"', `${LIFETIME}stripCookies = true`])(
    'stays safe beside pages with Vary: Cookie: %j',
    async (toml) => {
      const application: Application = ({ path, cookies }) =>
        path === '/a' ? { body: cookies.own ?? 'anonymous', headers: { vary: 'Cookie' } } : { body: 'logo' };
      const trial = await tried(toml, application, [
        ...LOGO,
        ['/a'],
        ...times(5, (at) => ['/a', { own: `${at}` }]),
      ]);
      expect(trial.verdict).toBe('safe');
      expect(trial.originRequests).toBeLessThanOrEqual(2);
    },
  );

  it('has its untested settings beside the verdict, and needs all PoPs', async () => {
    const { text, crowd } = await tried(`${LIFETIME}rewrite = "/b"`, ({ path }) => ({ body: path }), LOGO);
    expect(text).toContain(': safe (not tested: rewrite)');
    const { site, edge } = crowd.under;
    const report = edge.checks.ledger.report(0)[0]!;
    const { covered: _, ...ofOlderPop } = report;
    for (const { trials } of [summarize([site], [report, ofOlderPop]), summarize([site], [report], () => 1)])
      expect(trials).toMatchObject([{ verdict: 'not-proven', missingPops: 1 }]);
  });
});

describe('A shadow', () => {
  it('reaches no client', async () => {
    const page = { body: 'page' };
    const { bodies, crowd } = await tried(LIFETIME, () => page, [
      ['/a?1'],
      ['/a?1#trial'],
      ['/a?2'],
      ['/a?1'],
    ]);
    expect(new Set(bodies.map(String))).toEqual(new Set(['page']));
    expect(crowd.counts).toMatchObject({ hits: 0, origin: 4 });
  });

  it.each<[string, Application, number]>([
    ['none after a private response', () => ({ body: 'own', headers: { 'cache-control': 'private' } }), 0],
    [
      'one for a URL that needs a login',
      ({ cookies }) => ({ body: 'a', status: cookies.user ? 200 : 401 }),
      1,
    ],
  ])('costs few further requests: %s', async (_, application, further) => {
    const { crowd } = await tried(
      LIFETIME,
      application,
      times(5, () => ['/a', { user: 'ann' }]),
    );
    expect(crowd.counts.origin).toBe(5 + further);
  });

  it('is filled only within the budget', async () => {
    const trial = await tried(
      LIFETIME,
      () => ({ body: 'a' }),
      times(510, (at) => [`/${at}`, { _ga: '1' }]),
    );
    expect(trial).toMatchObject({ originRequests: 500, skipped: 10 });
  });
});

it('A rule is not safe if a full report may have left something out', async () => {
  const { edge, site } = (await tried(LIFETIME, () => ({ body: 'logo' }), LOGO)).crowd.under;
  const { clock } = edge.core.context.deps;
  const own = edge.checks.ledger.report(clock.monotonic()).find(({ isTrial }) => isTrial);
  const verdictBeside = async (length: number) => {
    const rules = Array.from({ length }, (_, at) => ({ ...own, site: `other${at}` }));
    const parts = {
      edge,
      clock,
      audience: { allows: () => true },
      operator: { charters: { current: () => ({ sites: [site] }) } },
      peers: { self: 'a', connected: () => ['b'] },
      streams: { call: async () => ({ rules }) },
    };
    return (await clusterChecks(parts as never, undefined)).trials[0]?.verdict;
  };
  expect([await verdictBeside(RULES_MAX - 1), await verdictBeside(RULES_MAX)]).toEqual([
    'safe',
    'not-proven',
  ]);
});

describe('A spot check', () => {
  it('gives its client the new session, even with the hit', async () => {
    const crowd = await Crowd.start(
      '',
      ({ cookies }): ReturnType<Application> =>
        cookies.session
          ? { body: '', status: 503, headers: { 'set-cookie': 'session=next' } }
          : { body: 'page', headers: { 'cache-control': 'max-age=600' } },
    );
    onTestFinished(() => crowd.under.close());
    await crowd.get({ ...crowd.visitor(0), cookies: {} }, '/a');
    let renewed = 0;
    for (let n = 0; n < 500; n++) {
      const { headers } = await crowd.get({ ...crowd.visitor(n), cookies: { session: 'first' } }, '/a');
      renewed += Number(headers.has('set-cookie'));
    }
    expect(renewed).toBeGreaterThan(0);
    expect(renewed).toBe(crowd.counts.origin - 1);
  });
});

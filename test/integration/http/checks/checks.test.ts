import { gzipSync } from 'node:zlib';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startEdge } from '../../../support/edge-under-test.ts';
import { LONG } from '../../../support/long.ts';
import { type Handler, startOrigin } from '../origin.ts';
import { type Application, Crowd, resultsOf, siteOf } from './crowd.ts';
import { HEALTHY, MISTAKES, play } from './sites.ts';

const RULE = '[[rules]]\nname = "pages"\nlifetime = "10m"\nkey.cookies = []\n';
const SHADOWED = `${RULE}trial = true`;

async function crowdAt(toml: string, application: Application) {
  const crowd = await Crowd.start(toml, application);
  onTestFinished(() => crowd.under.close());
  /** Returns the distinct bodies that visitors get. */
  const visit = async (times: number, cookiesOf = (_at: number) => ({}), networks = times) => {
    const bodies = new Set<string>();
    for (let at = 0; at < times; at += 1) {
      const visitor = { ...crowd.visitor(at % networks), headers: {}, cookies: cookiesOf(at) };
      bodies.add(String((await crowd.get(visitor, '/page')).body));
    }
    return [...bodies];
  };
  return { crowd, visit, results: () => resultsOf(crowd.under) };
}

async function onThreads(toml: string, handler: Handler) {
  const origin = await startOrigin(handler);
  const under = await startEdge({ origin: origin.url, site: siteOf(toml, origin.url), threads: 1 });
  onTestFinished(() => under.close().then(origin.close));
  return {
    under,
    get: async (path: string, headers = {}) => (await fetch(under.url + path, { headers })).text(),
  };
}

describe('A rule in shadow mode', () => {
  it.each(['parameter page', 'cookie member', 'cookie plan', 'header accept'] as const)(
    'serves nobody, and names the %s',
    async (trait) => {
      const { trials, ...counts } = await play(MISTAKES[trait], 300, { isTrial: true });
      expect(counts).toMatchObject({ hits: 0, origin: 300 + trials[0]!.originRequests, background: 0 });
      expect(trials[0]?.verdict).toBe('wrong');
      expect(trials[0]?.findings[0]?.traits).toEqual([trait]);
      expect(JSON.stringify(trials)).not.toContain('secret');
    },
  );

  it('is not proven for a page that differs in every response', async () => {
    const { trials } = await play(MISTAKES.token, 200, { isTrial: true });
    expect(trials).toMatchObject([
      { verdict: 'not-proven', findings: [{ cause: 'random', examples: ['/contact'] }] },
    ]);
  });

  it.each(['A/B test on one page', 'A/B test on all pages', 'A/B test with 10 % B'] as const)(
    'is not proven for an %s',
    async (name) => {
      expect((await play(HEALTHY[name], 500, { isTrial: true })).trials[0]?.verdict).toBe('not-proven');
    },
  );

  it('becomes safe although some fills fail', async () => {
    expect((await play(HEALTHY['5 % errors'], 500, { isTrial: true })).trials[0]?.verdict).toBe('safe');
  });

  it('earns its place, and then shows an edit', async () => {
    let body = 'old';
    const { visit, results } = await crowdAt(SHADOWED, () => ({
      body,
      headers: { 'last-modified': new Date(body === 'old' ? 0 : 1_800_000_001_000).toUTCString() },
    }));
    await visit(100);
    expect(results().trials).toMatchObject([
      { verdict: 'early', requests: 100, savedHits: 99, savedBytes: 297 },
    ]);
    await visit(1);
    expect(results().trials[0]?.verdict).toBe('safe');
    body = 'new';
    expect(await visit(3)).toEqual(['new']);
    expect(results().trials).toMatchObject([{ verdict: 'outdated', outdated: 3 }]);
  });

  it.each([
    ['respond = 403', 'wrong'],
    ['lifetime = "1m"\nignore = ["set-cookie"]', 'wrong'],
    ['rewrite = "/other"', 'early'],
  ])('with %s affects no client, and is %s', async (keys, verdict) => {
    const { visit, results } = await crowdAt(`[[rules]]\ntrial = true\n${keys}`, ({ path }) => ({
      body: path,
      headers: { 'set-cookie': 'a=1' },
    }));
    expect(await visit(3)).toEqual(['/page']);
    expect(results().trials[0]?.verdict).toBe(verdict);
  });

  it('sees the hits of threads, and compares decoded bodies', async () => {
    const { under, get } = await onThreads(
      'rules = [{ key.query = [], trial = true }]',
      ({ url = '' }, response) => {
        response.setHeader('cache-control', 'max-age=600');
        if (url.endsWith('zip')) response.setHeader('content-encoding', 'gzip').end(gzipSync('same'));
        else response.end('same');
      },
    );
    for (let round = 0; round < 5; round += 1)
      expect([await get('/?zip'), await get('/?a')]).toEqual(['same', 'same']);
    await expect
      .poll(() => resultsOf(under).trials)
      .toMatchObject([{ requests: 10, compared: 10, different: 0 }]);
  });

  it('leaves the site as it would be without it', () => {
    const { trial, ...live } = siteOf(`preset = "wordpress"\ntrial = true\n${SHADOWED}`);
    expect(live).toEqual(siteOf(''));
    expect(trial?.normalise?.dropParameters).toContain('gclid');
    expect(() => siteOf('trial = true')).toThrow('add a `preset`');
  });
});

describe('Spot checks', () => {
  const personal: Application = ({ cookies }) => ({ body: cookies.user ?? 'guest' });
  const everyOther = (at: number) => (at % 2 === 1 ? { user: `secret${at}` } : {});

  it('name the rule, the pattern, the trait and the rule to add, and go on sharing', async () => {
    const { visit, results, crowd } = await crowdAt(RULE, personal);
    await visit(800, everyOther);
    expect(results().problems).toMatchObject([
      {
        what: 'the rule pages of the site test shares responses for /* that depend on the cookie user',
        remedy: expect.stringContaining('{ path = ["/*"], cookie = ["user"], bypass = true }'),
      },
    ]);
    expect(JSON.stringify(results())).not.toContain('secret');
    expect(crowd.counts.hits).toBeGreaterThan(790);
    expect(await visit(5)).toEqual(['guest']);
  });

  it('give one network neither an alarm nor more than 1 % of its hits', async () => {
    const { visit, results, crowd } = await crowdAt(RULE, personal);
    await visit(1);
    await visit(1_000, (at) => ({ user: 'a', [`c${at.toString(36)}`]: '1' }), 1);
    expect(results().problems).toEqual([]);
    expect(crowd.counts.checks).toBeGreaterThan(1);
    expect(crowd.counts.origin - 1).toBeLessThanOrEqual(11);
  });

  it('report an internal page that outsiders get', async () => {
    const { visit, results, crowd } = await crowdAt(RULE, ({ headers }) =>
      headers['x-forwarded-for'] === '10.0.0.1' ? { body: 'internal' } : { body: 'forbidden', status: 403 },
    );
    await visit(601);
    const { checks } = crowd.counts;
    expect(results()).toMatchObject({
      spotChecks: [
        { compared: checks, different: checks, findings: [{ parts: ['status'], examples: ['/page'] }] },
      ],
      problems: [{ what: expect.stringContaining("depend on the client's address") }],
    });
  });

  it.each([
    ['the control fails', { body: 'other' }, 503],
    ['only the cookie is refused', { body: 'refused', status: 403 }, 200],
    ['the response is too large to hold', { body: 'x'.repeat(1_200_000) }, 503],
  ])('list a difference although %s', async (_, page, status) => {
    const { visit, results } = await crowdAt(RULE, ({ cookies }, { counts }) =>
      cookies.user ? page : { body: 'page', status: counts.origin > 1 ? status : 200 },
    );
    await visit(1);
    await visit(120, () => ({ user: 'a' }));
    expect(results().spotChecks).toMatchObject([
      { compared: 1, different: 1, findings: [{ examples: ['/page'] }] },
    ]);
  });

  it('replace a response that is out of date', async () => {
    let body = 'old';
    const { visit, results } = await crowdAt(RULE, () => ({ body }));
    await visit(1);
    body = 'new';
    await visit(120);
    expect(await visit(3)).toEqual(['new']);
    expect(results()).toMatchObject({ problems: [], spotChecks: [{ rule: 'pages', outdatedShare: 1 }] });
  });

  it.each([
    ['', 2],
    ['spotChecks = false\n', 1],
  ])('cost no client its page if the origin fails: %j', async (toml, requests) => {
    const { visit, crowd } = await crowdAt(toml + RULE, (_, { counts }) =>
      counts.origin > 1 ? { body: 'down', status: 503 } : { body: 'up' },
    );
    expect(await visit(120)).toEqual(['up']);
    expect(crowd.counts.origin).toBe(requests);
  });

  it('sample the hits of threads', async () => {
    const { get } = await onThreads(
      RULE,
      ({ headers }, response) => void response.end(headers.cookie ?? 'guest'),
    );
    await get('/');
    const bodies = () => Promise.all(Array.from({ length: 20 }, () => get('/', { cookie: 'user=ann' })));
    await expect.poll(bodies, { interval: 1 }).toContain('user=ann');
  });

  const raisesNoAlarm = async (scenario: Parameters<typeof play>[0], requests: number) => {
    const { problems, checks, hits } = await play(scenario, requests);
    expect(problems).toEqual([]);
    expect(checks).toBeGreaterThan(5);
    expect(checks).toBeLessThanOrEqual(hits / 100);
  };
  it('raise no alarm for an A/B test on all pages', () =>
    raisesNoAlarm(HEALTHY['A/B test on all pages'], 3_000));
  it.each(Object.entries(HEALTHY))('raise no alarm for %s, in 10,000 requests', LONG, (_, scenario) =>
    raisesNoAlarm(scenario, 10_000),
  );
});

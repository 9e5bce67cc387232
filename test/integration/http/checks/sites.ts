import { type Application, Crowd, resultsOf, type Visitor } from './crowd.ts';

/** An invented site with its visitors. */
export interface Scenario {
  /** Keys of the site, to which `trial = true` can be appended. Default: the preset `wordpress`. */
  readonly toml?: string;
  readonly application: Application;
  equip?(visitor: Visitor): void;
  target?(crowd: Crowd): string;
}

const post = (crowd: Crowd): string =>
  `/post-${crowd.pick(50)}/${crowd.random() < 0.1 ? `?utm_source=s${crowd.now}` : ''}`;
const nonce = (crowd: Crowd): string => crowd.random().toFixed(12).slice(2);
const split = (share: number, only?: string): Scenario => ({
  application: ({ path }, { random }) => ({
    body: `${path} ${path === (only ?? path) && random() < share ? 'B' : 'A'}`,
  }),
});
const withCookie = (name: string, share: number, value: (luck: number) => string) => (visitor: Visitor) => {
  if (visitor.luck < share) visitor.cookies[name] = value(visitor.luck);
};

/** Sites on which every alarm is false. */
export const HEALTHY = {
  'plain pages': { application: ({ path }) => ({ body: path }) },
  'nonces and clocks': {
    application: ({ path }, crowd) => ({
      body: `${path} nonce="${nonce(crowd)}" at ${new Date(crowd.now).toISOString()}`,
    }),
  },
  'random teasers': {
    application: ({ path }, { random }) => ({
      body: `${path} ${Array.from({ length: 5 + 20 * random() }, () => Math.floor(1000 * random())).join(' ')}`,
    }),
  },
  'A/B test on one page': split(0.5, '/post-0/'),
  'A/B test on all pages': split(0.5),
  'A/B test with 10 % B': split(0.1),
  'A/B test in the browser': {
    ...split(0),
    equip: withCookie('_ga_ab', 1, (luck) => (luck < 0.5 ? 'a' : 'b')),
  },
  '5 % errors': {
    application: ({ path }, { random }) =>
      random() < 0.05
        ? { body: 'busy', status: random() < 0.5 ? 503 : 429, headers: { 'cache-control': 'no-store' } }
        : { body: path },
  },
  'edits and deletions': {
    application({ path }, { now }) {
      const number = Number(/\d+/.exec(path)?.[0]);
      if (number % 5 === 1 && now > 16_000 * number) return { body: 'not found', status: 404 };
      return { body: `${path} version ${Math.floor((now + 14_800 * number) / 600_000)}` };
    },
  },
  'a private cart': {
    application: ({ path }) => ({
      body: path,
      headers: path === '/post-5/' ? { 'cache-control': 'private' } : {},
    }),
  },
  'a firewall': {
    application: ({ path, cookies }) =>
      cookies._ga === 'odd' ? { body: 'refused', status: 403 } : { body: path },
    equip: withCookie('_ga', 0.02, () => 'odd'),
  },
} satisfies Record<string, Scenario>;

/** The preset `wordpress` would take an unknown cookie for a login. */
const WITHOUT_COOKIES = '[[rules]]\nlifetime = "10m"\nkey = { cookies = [] }';

/** Sites with a wrong rule, by what a report must name. */
export const MISTAKES = {
  'parameter page': {
    toml: '[[rules]]\nlifetime = "10m"\nkey = { query = ["sort"], cookies = [] }',
    application: ({ path, query }) => ({ body: `${path} items of ${query.get('page') ?? 1}` }),
    target: (crowd) =>
      crowd.random() < 0.2 ? `/list-${crowd.pick(6)}/?page=${1 + crowd.pick(6)}` : post(crowd),
  },
  'cookie member': {
    toml: WITHOUT_COOKIES,
    application: ({ path, cookies: { member } }) =>
      member ? { body: `${path} of ${member}`, headers: { 'cache-control': 'private' } } : { body: path },
    equip: withCookie('member', 0.05, (luck) => `secret${luck}`),
  },
  'cookie lang': {
    toml: WITHOUT_COOKIES,
    application: ({ path, cookies }, crowd) => ({
      body: `${path} ${nonce(crowd)} ${cookies.lang === 'de' ? 'Hallo' : 'Hello'}`,
    }),
    equip: withCookie('lang', 0.3, (luck) => (luck < 0.1 ? 'de' : 'en')),
  },
  'cookie plan': {
    toml: WITHOUT_COOKIES,
    application: ({ path, cookies: { plan = 'free' } }) => ({ body: path, headers: { 'x-plan': plan } }),
    equip: withCookie('plan', 0.1, () => 'paid'),
  },
  'header accept': {
    application: ({ path, headers }) =>
      headers.accept?.includes('xml')
        ? { body: '<post/>', headers: { 'content-type': 'application/xml' } }
        : { body: path },
    equip(visitor) {
      if (visitor.luck < 0.05) visitor.headers.accept = 'application/xml';
    },
  },
  token: {
    application: ({ path }, crowd) => ({
      body: path === '/contact' ? `<input name="csrf" value="${nonce(crowd)}">` : path,
    }),
    target: (crowd) => (crowd.random() < 0.2 ? '/contact' : post(crowd)),
  },
} satisfies Record<string, Scenario>;

/** Sends 2.5 requests a second, until their number is reached or there is a problem. */
export async function play(scenario: Scenario, requests: number, { isTrial = false, seed = 1 } = {}) {
  const { toml = 'preset = "wordpress"', application, equip, target = post } = scenario;
  const crowd = await Crowd.start(isTrial ? `${toml}\ntrial = true` : toml, application, seed);
  try {
    for (let sent = 1; sent <= requests; sent += 1) {
      const visitor = crowd.visitor(Math.floor(5_000 * crowd.random()));
      equip?.(visitor);
      crowd.now += 400;
      await crowd.get(visitor, target(crowd));
      if (sent % 50 === 0 && resultsOf(crowd.under).problems.length > 0) break;
    }
    return { ...crowd.counts, ...resultsOf(crowd.under) };
  } finally {
    await crowd.under.close();
  }
}

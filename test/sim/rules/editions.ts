import type { Rule } from '../../../protocol/cluster/charter/rule.ts';
import type { SeededDraws } from '../world/random.ts';

/** The rules of the site `RULED_HOST` in one version of the charter. */
export type Edition = readonly Rule[];

type Unnamed = Omit<Rule, 'name'>;

/** The origin ignores this prefix of a path, except that its pages show it. */
export const REWRITTEN_PREFIX = '/v2';

const SCOPES: readonly Unnamed[] = [
  {},
  {},
  {},
  { path: ['/app/page/*'] },
  { path: ['/app/*', '!/app/static/*'] },
  { path: ['!*/0', '!*.js'] },
  { path: ['*.js', '*.bin', '/app/account'] },
];

/** Values that an operator may give each setting, reckless ones included. */
const VALUES: { readonly [K in keyof Unnamed]?: readonly unknown[] } = {
  lifetime: ['4s', '10m', '10m', '0s', { 200: '10m', 404: '5s' }],
  ignore: [
    ['reload'],
    ['lifetime'],
    ['no-store'],
    ['set-cookie'],
    ['lifetime', 'no-store', 'set-cookie', 'reload'],
  ],
  key: [
    { cookies: [] },
    { cookies: [], query: [] },
    { cookies: ['lang'] },
    { cookies: ['!_ga'] },
    { query: ['v'] },
    { headers: ['accept-language'] },
  ],
  requestHeaders: [{ 'x-tenant': 'a' }, { 'x-tenant': 'b' }, { cookie: false }, { authorization: false }],
  stripCookies: [true],
  maxLifetime: ['2s', '1m'],
  staleWhileRevalidate: ['3s', '10m'],
  clientAddress: [false, 'passed', true],
  harmlessHeaders: [['want-digest']],
  responseHeaders: [{ 'x-served': 'a' }, { 'x-served': 'b' }],
};

const SPECIAL: readonly Unnamed[] = [
  { cookie: ['session'], bypass: true },
  { cookie: ['session'], bypass: true },
  { query: ['preview'], bypass: true },
  { header: ['user-agent=curl'], path: ['/app/page/*'], bypass: true },
  { path: ['/app/static/*'], bypass: false },
  { path: ['/app/static/1.js', '/app/account'], bypass: true },
  { path: ['/app/static/0.js'], respond: 410 },
  { from: ['10.1.0.0/16'], path: ['/app/page/1'], respond: 403 },
  { path: ['/app/private/*'], respond: 403 },
  { method: ['POST'], respond: 405 },
  { path: ['/app/cart'], respond: 302, location: 'https://shop.example/cart' },
  { path: ['/app/news'], respond: 503, body: 'Back soon' },
  { path: ['/app/*'], rewrite: `${REWRITTEN_PREFIX}/app/$1` },
];

function drawRule(draws: SeededDraws): Unnamed {
  if (draws.chance(0.35)) return draws.pick(SPECIAL);
  const settings = draws.shuffled(Object.entries(VALUES)).slice(0, draws.between(1, 3));
  const drawn = Object.fromEntries(settings.map(([name, values]) => [name, draws.pick(values)]));
  return { ...draws.pick(SCOPES), ...drawn };
}

/** Most operators want a lifetime, and without one most other settings have little effect. */
const drawRules = (draws: SeededDraws): Unnamed[] => [
  ...Array.from({ length: draws.between(0, 6) }, () => drawRule(draws)),
  ...(draws.chance(0.8) ? [{ lifetime: draws.pick(['4s', '10m', '10m']) }] : []),
];

/** Returns three editions. A change adds a rule, takes one back, replaces all, or returns to the first edition. */
export function drawEditions(draws: SeededDraws): Edition[] {
  const editions = [draws.chance(0.25) ? [] : drawRules(draws)];
  while (editions.length < 3) {
    const last = editions.at(-1)!;
    const changes = [
      [drawRule(draws), ...last],
      last.toSpliced(draws.between(0, last.length), 1),
      drawRules(draws),
      editions.length > 1 ? editions[0]! : drawRules(draws),
    ];
    editions.push(draws.pick(changes));
  }
  return editions.map((rules) => rules.map((rule, at) => ({ name: `rule-${at + 1}`, ...rule })));
}

import { SeededDraws, twistDraws } from '../../world/random.ts';
import { SMALL } from '../../world/sizes.ts';
import type { Headers } from '../history.ts';
import { MIB } from '../responses.ts';
import { RANGE_MIN } from './client.ts';
import type {
  Action,
  Extra,
  Fault,
  Login,
  Page,
  PageRule,
  Person,
  Plot,
  Quota,
  Step,
  Visit,
} from './plot.ts';

// Each property of a page, a person and a request is drawn by itself, so that a run meets combinations that nobody has
// thought of. A value that a list repeats is more likely. To cover a new behavior, add a value or a property, not a case.

/** Time in which the steps of a plot begin, ms. */
export const PLOT_MS = 30_000;
const PAGES = 24;
/** Large files cost most of the processor time, so only the first pages are large. */
const LARGE_PAGES = 4;
/** People who visit one page. */
const AUDIENCE = 8;
/** Further pages, to each of which a few people return again and again. */
const APPS = 14;
const REGULARS = 4;
/** Time that a person takes between two visits of an errand, ms. */
const TURN_MS = 1_200;

const LOGINS: readonly Login[] = [
  'cookie',
  'cookie',
  'cookie',
  'token',
  'token',
  'token',
  'key',
  'address',
  'link',
  'link',
  'tracker',
];
const EXTRAS: readonly Extra[] = ['analytics', 'language', 'app', 'lapsed', 'markup'];
/** These do not make a request personal, so many clients can have them. */
const MANNERS: readonly Extra[] = ['codings', 'crumbs'];
/** Names of sessions that begin like the cookies of analytics. */
const ODD_SESSIONS = ['_hjelp_session', '_pk_session', '_uetersen', '__utmost', '_gallery', '_gate'];
const FAULTS: readonly Fault[] = [
  'hang',
  'hang',
  'reset',
  'cut',
  'cut',
  'stall',
  'stall',
  429,
  500,
  503,
  503,
];
const REFUSALS = [401, 402, 403, 404, 302];
const VARIES = [
  'Cookie',
  'Cookie',
  'Authorization',
  'Cookie, Authorization',
  'X-Key',
  'X-Forwarded-For',
  'Accept-Language',
  'Accept-Language',
];
const VENDORS = ['cdn-cache-control', 'surrogate-control', 'cloudflare-cdn-cache-control'];
const WISHES = ['max-stale', 'max-stale', 'no-cache', 'max-age=0', 'no-store', 'stale-if-error=600'];
const RELOADS = ['if-none-match', 'if-modified-since'] as const;
const RULES: readonly PageRule[] = [
  { lifetime: '4s' },
  { lifetime: '2s' },
  { compress: true },
  { lifetime: '0s' },
  { staleIfError: '600s' },
  { stripCookies: true },
  { bypass: true },
  { authorize: 'origin' },
  { ignore: ['set-cookie'] },
  { key: { cookies: ['session'] } },
  { key: { cookies: ['lang'] } },
];

export function drawPlot(seed: number, size?: number): Plot {
  const draws = twistDraws(seed);
  return withBrokenExport(draws.apart(), withPreset(draws, drawBasicPlot(seed, size)));
}

/** Adds a member's own download that breaks off, just when the session is due for its rotation. */
function withBrokenExport(draws: SeededDraws, plot: Plot): Plot {
  if (!draws.chance(0.3)) return plot;
  const page: Page = {
    ...plot.pages[0]!,
    path: `/app/p${plot.pages.length}x.zip`,
    logins: ['cookie'],
    guestStatus: 403,
    memberHeaders: draws.pick<Headers>([
      { 'cache-control': 'private' },
      { 'cache-control': 'max-age=600', vary: 'Cookie' },
    ]),
    personal: ['body'],
    etag: 'own',
    hasRanges: true,
    hasLength: true,
    thinkMs: 0,
    pieceMs: 200,
    rotationMs: 3_000,
    rule: {},
  };
  const person: Person = { id: 1 + PAGES * AUDIENCE + APPS * REGULARS, pop: 0, has: ['cookie'] };
  const steps: Step[] = [
    { type: 'fault', fault: 'cut', at: 0, page },
    { type: 'visit', person, method: 'GET', headers: {}, at: 2_800, page },
  ];
  return {
    ...plot,
    pages: [...plot.pages, page],
    steps: [...plot.steps, ...steps].sort((a, b) => a.at - b.at),
  };
}

/** Puts some sites under a preset. Their origins state fewer lifetimes, and their operators write no rules. */
function withPreset(draws: SeededDraws, plot: Plot): Plot {
  const preset = draws.pick([undefined, undefined, undefined, 'static', 'wordpress'] as const);
  if (!preset) return plot;
  const unstated = (headers: Headers) =>
    Object.fromEntries(
      Object.entries(headers).filter(
        ([name, value]) => !name.endsWith('-control') || /private|no-/.test(value),
      ),
    );
  const pages = new Map(
    plot.pages.map((page): [Page, Page] => {
      const { guestHeaders, memberHeaders } = page;
      const headers = draws.chance(0.6) && {
        guestHeaders: unstated(guestHeaders),
        memberHeaders: unstated(memberHeaders),
      };
      return [page, { ...page, ...headers, preset, rule: {} }];
    }),
  );
  const steps = plot.steps.map((step) => ({ ...step, page: pages.get(step.page)! }));
  return { ...plot, site: { ...plot.site, preset }, pages: [...pages.values()], steps };
}

export function drawBasicPlot(seed: number, size?: number): Plot {
  const draws = new SeededDraws(seed);
  const drawn = draws.pick([1, 2, 3, 3, 3, 4]);
  const pops = size ?? drawn;
  const pages = Array.from({ length: PAGES }, (_, index) => drawPage(draws.apart(), index));
  const steps = pages.flatMap((page, index) => drawSteps(draws.apart(), page, index, pops));
  for (let index = 0; index < APPS; index++) {
    const app = drawApp(draws.apart(), PAGES + index);
    pages.push(app);
    steps.push(...drawRoutine(draws.apart(), app, 1 + PAGES * AUDIENCE + index * REGULARS, pops));
  }
  if (draws.chance(0.5)) steps.push(...drawDeath(draws.apart(), steps));
  return {
    seed,
    pops,
    site: {
      shield: draws.pick(['auto', 'auto', 'home', 'home', 'off']),
      ...(draws.chance(0.3) && { preset: draws.pick(['hls', 'hls', 'vod'] as const) }),
      ...(draws.chance(0.3) && { prefetch: true }),
    },
    refusedPop: pops > 1 && draws.chance(0.15) ? draws.between(0, pops) : undefined,
    hasOcean: draws.chance(0.4),
    sizes: SMALL,
    pages,
    steps: steps.sort((a, b) => a.at - b.at),
  };
}

/** A death matters most just after a download has begun, and at a PoP that may have the file. */
function drawDeath(draws: SeededDraws, steps: readonly Step[]): Step[] {
  const downloads = steps.filter((step) => step.type === 'visit').filter(({ page }) => page.bytes > MIB);
  const deaths = [...Map.groupBy(downloads, ({ page }) => page).values()].flatMap((visits) => {
    const ofGuests = visits.filter(({ person }) => person.has.length === 0);
    const [first, second] = Map.groupBy(ofGuests, ({ person }) => person.pop).values();
    const [holder, reader] = [first?.[0], second?.[0]];
    return holder && reader
      ? [
          {
            type: 'kill',
            pop: holder.person.pop,
            at: reader.at + draws.between(150, 600),
            page: reader.page,
          } as const,
        ]
      : [];
  });
  return deaths.length > 0 ? [draws.pick(deaths)] : [];
}

function drawPage(draws: SeededDraws, index: number): Page {
  const isLarge = index < LARGE_PAGES;
  const logins = Array.from({ length: draws.pick([0, 1, 1, 1, 1, 2]) }, () => draws.pick(LOGINS));
  // Most large files are downloads with a long lifetime, and only those are sliced and pulled from peers.
  const guestHeaders =
    isLarge && draws.chance(0.6) ? { 'cache-control': 'max-age=600' } : drawDirectives(draws, 0.05);
  const folder = draws.pick(['app', 'app', 'files', 'livechat', 'assets']);
  const page: Page = {
    path: `/${folder}/p${index}x${draws.pick(['', '.php', '.html', '.zip'])}`,
    logins,
    guestStatus: draws.chance(logins.length > 0 ? 0.3 : 0.1) ? draws.pick(REFUSALS) : 200,
    guestHeaders,
    memberHeaders: draws.chance(0.4) ? guestHeaders : drawDirectives(draws, 0.45),
    personal: draws.pick([
      [],
      [],
      ['body'],
      ['body'],
      ['body'],
      ['body'],
      ['set-cookie'],
      ['body', 'set-cookie'],
    ]),
    etag: draws.chance(isLarge ? 0.75 : 0.5) ? 'common' : draws.pick(['none', 'weak', 'own']),
    hasDate: draws.chance(0.5),
    isTerse: draws.chance(0.35),
    hasRanges: draws.chance(isLarge ? 0.9 : 0.5),
    hasLength: draws.chance(0.85),
    bytes: draws.pick(
      isLarge
        ? [1.25 * MIB, 1.25 * MIB, 2 * MIB + 9, 2 * MIB + 9, 7 * MIB, 8 * MIB + 9]
        : [...Array(8).fill(3_000), 70_000, 300_000],
    ),
    thinkMs: draws.pick([0, 0, 0, 0, 100, 100, 800, 3_000, 7_000]),
    pieceMs: draws.pick([2, 20, 100]),
    linksExpireAt: draws.between(5_000, 1.5 * PLOT_MS),
    rule: Object.assign({}, ...Array.from({ length: draws.pick([0, 0, 0, 1, 2]) }, () => draws.pick(RULES))),
    sessionName: draws.chance(0.25) ? draws.pick(ODD_SESSIONS) : 'session',
    rotationMs: draws.pick([undefined, undefined, 3_000, 10_000]),
    quota: !isLarge && draws.chance(0.1) ? drawQuota(draws) : undefined,
    hasGzip: !isLarge && draws.chance(0.3),
  };
  const { authorize, ignore } = page.rule;
  return {
    ...page,
    // With `authorize`, the operator declares that all readers get the same file, so its slices may be fetched for any of them.
    personal: page.personal.filter((what) => what !== 'body' || !(authorize && page.hasRanges)),
    hasPicture: !isLarge && !authorize && !ignore && draws.chance(0.3),
    hasGateway: draws.chance(0.3),
    // A web server adds its own lifetime before that of the application.
    ...(draws.chance(0.1) && { memberHeaders: { 'cache-control': 'public, max-age=600, max-age=0' } }),
  };
}

/** State shows only where responses are stored and expire all the time, or where nothing at all can be stored. */
function drawApp(draws: SeededDraws, index: number): Page {
  const page = drawPage(draws, index);
  const isGate = draws.chance(0.2);
  const login = draws.pick(['cookie', 'cookie', 'cookie', 'token', 'link'] as const);
  const guestHeaders = isGate
    ? { 'cache-control': draws.pick(['private', 'no-store']) }
    : {
        ...drawDirectives(draws, 0, [1, 2, 6]),
        ...(login === 'cookie' && draws.chance(0.4) && { vary: 'Cookie' }),
      };
  return {
    ...page,
    ...(isGate && { path: page.path.replace(/\w+/, 'gate'), guestStatus: draws.pick([200, 401, 403]) }),
    logins: [login],
    guestHeaders,
    memberHeaders: isGate || draws.chance(0.6) ? guestHeaders : page.memberHeaders,
    quota: draws.chance(isGate ? 0.8 : 0.25) ? drawQuota(draws) : undefined,
    rule: { ...(!isGate && draws.chance(0.25) && { lifetime: '2s' }), ...page.rule },
    hasGzip: draws.chance(0.5),
    bytes: 3_000,
    thinkMs: draws.pick([0, 100]),
  };
}

const drawQuota = (draws: SeededDraws): Quota =>
  draws.pick<Quota>([
    { counts: 'requests', limit: draws.between(1, 4), windowMs: draws.pick([3_000, 10_000]), status: 429 },
    { counts: 'requests', limit: 1, windowMs: PLOT_MS, status: draws.pick([410, 429]) },
    { counts: 'refusals', limit: draws.between(2, 4), windowMs: PLOT_MS, status: 423 },
  ]);

/** `caution` is the probability that the origin forbids sharing. */
function drawDirectives(
  draws: SeededDraws,
  caution: number,
  lifetimes = [0, 1, 2, 3, 3, 6, 600, 600],
): Headers {
  const directives = [
    draws.chance(caution)
      ? draws.pick(['private', 'private', 'no-store', 'no-cache'])
      : draws.chance(0.4) && 'public',
    draws.chance(0.85) && `${draws.chance(0.2) ? 's-maxage' : 'max-age'}=${draws.pick(lifetimes)}`,
    draws.chance(0.25) &&
      draws.pick(['must-revalidate', 'must-revalidate', 'must-revalidate', 'proxy-revalidate', 'immutable']),
    draws.chance(0.2) && `stale-while-revalidate=${draws.pick([3, 600])}`,
    draws.chance(0.12) && 'stale-if-error=600',
  ].filter(Boolean);
  return {
    ...(directives.length > 0 && { 'cache-control': directives.join(', ') }),
    ...(draws.chance(0.08) && {
      [draws.pick(VENDORS)]: draws.pick(['no-store', 'private', 'max-age=3', 'public, max-age=6']),
    }),
    ...(draws.chance(0.3) && { vary: draws.pick(VARIES) }),
    ...(draws.chance(0.5) && { 'content-language': 'en' }),
    ...(draws.chance(0.15) && { 'no-vary-search': draws.pick(['params', 'params=("token" "st")']) }),
  };
}

function drawAudience(draws: SeededDraws, page: Page, firstId: number, size: number, pops: number): Person[] {
  const members = draws.pick([0.2, 0.5, 0.5, 0.8]);
  return Array.from({ length: size }, (_, at): Person => {
    const has = [
      ...page.logins.filter(() => draws.chance(members)),
      ...(draws.chance(0.12) ? [draws.pick(LOGINS)] : []),
      ...EXTRAS.filter(() => draws.chance(0.08)),
      ...MANNERS.filter(() => draws.chance(0.5)),
    ];
    return { id: firstId + at, pop: draws.between(0, pops), has: [...new Set(has)] };
  });
}

/** The regulars of an app run one errand after another, while the origin has a few troubles and one long outage. */
function drawRoutine(draws: SeededDraws, page: Page, firstId: number, pops: number): Step[] {
  const troubles: Action[][] = [
    [{ type: 'outage', fault: draws.pick(['reset', 429, 500, 503]), ms: draws.between(3_000, 9_000) }],
    ...draws
      .shuffled(TROUBLES)
      .slice(0, 2)
      .map((trouble) => trouble(draws, pops)),
  ];
  const steps = troubles.flatMap((actions): Step[] => {
    const at = draws.between(PLOT_MS / 4, PLOT_MS);
    return actions.map((action) => ({ ...action, at, page }));
  });
  if (draws.chance(0.2))
    steps.push({ type: 'slow', thinkMs: draws.pick([2_200, 17_000, 17_000]), at: PLOT_MS / 5, page });
  for (const person of drawAudience(draws, page, firstId, REGULARS, pops))
    for (let at = draws.between(0, 6_000); at < PLOT_MS; at += draws.between(0, 6_000))
      for (const visit of drawErrand(draws, page, person)) {
        if (at < PLOT_MS) steps.push({ ...visit, at, page });
        at += TURN_MS;
      }
  return steps;
}

function drawSteps(draws: SeededDraws, page: Page, index: number, pops: number): Step[] {
  const audience = drawAudience(draws, page, 1 + index * AUDIENCE, AUDIENCE, pops);
  const isLarge = index < LARGE_PAGES;
  // Each page has much of a few kinds of trouble. With a little of all kinds, one would undo what another has prepared.
  const unrest = draws.pick([0, 0.2, 0.4]);
  const troubles = draws.shuffled(TROUBLES).slice(0, draws.between(1, 5));
  const wish = draws.chance(0.3) ? draws.pick(WISHES) : undefined;
  const crowding = draws.pick(isLarge ? [0.2, 0.6] : [0, 0.05, 0.25]);
  const steps: Step[] = [];
  for (let at = draws.between(0, 2_000); at < PLOT_MS;) {
    const add = (action: Action, afterMs: number) => steps.push({ ...action, at: at + afterMs, page });
    const person = draws.pick(audience);
    const events = draws.chance(unrest) ? draws.pick(troubles)(draws, pops) : [];
    for (const event of events) add(event, 0);
    // The fault of one request matters most if others wait for it.
    if (events.length > 0 ? events[0]?.type === 'fault' : draws.chance(crowding))
      for (const one of draws.shuffled(audience).slice(0, isLarge ? 3 : AUDIENCE))
        add(drawVisit(draws, page, one, wish), draws.between(0, 200));
    else if (events.length === 0 && !isLarge && draws.chance(0.03))
      // One person polls the page, while nobody else comes.
      for (let left = draws.between(3, 20); left > 0 && at < PLOT_MS; left--, at += 900)
        add({ type: 'visit', person, method: 'GET', headers: {} }, 0);
    else if (events.length === 0 && draws.chance(0.15))
      for (const [turn, visit] of drawErrand(draws, page, person).entries())
        add(visit, turn * (page.thinkMs + TURN_MS));
    else if (events.length === 0) add(drawVisit(draws, page, person, wish), 0);
    at += draws.between(1, draws.pick([100, 1_000, isLarge ? 30_000 : 8_000]));
  }
  return steps;
}

const drawPurge = (draws: SeededDraws, pops: number): Action => ({
  type: 'purge',
  pop: draws.between(0, pops),
  by: draws.pick(['prefix', 'tag', 'other tag']),
  isSoft: draws.chance(0.3),
});

const TROUBLES: readonly ((draws: SeededDraws, pops: number) => Action[])[] = [
  (draws, pops) => [drawPurge(draws, pops)],
  (draws, pops) => [{ type: 'edit' }, ...(draws.chance(0.6) ? [drawPurge(draws, pops)] : [])],
  (draws) => [{ type: 'admit', guestStatus: draws.pick([200, 200, ...REFUSALS]) }],
  (draws) => [{ type: 'edit', isPrivate: draws.chance(0.8) }],
  () => [{ type: 'forget' }],
  (draws) => [{ type: 'fault', fault: draws.pick(FAULTS) }],
  (draws) => [{ type: 'outage', fault: draws.pick(['reset', 500, 503]), ms: draws.between(500, 5_000) }],
];

/** Returns visits of one person, each of which builds on what the earlier ones have brought. */
function drawErrand(draws: SeededDraws, { bytes, logins, thinkMs }: Page, person: Person): Visit[] {
  const read: Visit = { type: 'visit', person, method: 'GET', headers: {} };
  if (bytes > MIB)
    return [
      { ...read, leavesMs: thinkMs + draws.between(50, 800) },
      { ...read, condition: 'if-range' },
    ];
  const reload: Visit = { ...read, condition: draws.pick(RELOADS) };
  const write: Visit = {
    ...read,
    form: 'text',
    ...(draws.chance(0.7) ? { method: 'PUT', condition: 'if-match' } : { method: 'POST' }),
  };
  const acts: Visit[][] = [
    [read],
    [read],
    [reload],
    [reload],
    [
      { ...read, headers: { range: `bytes=0-${RANGE_MIN}` } },
      { ...read, condition: 'if-range' },
    ],
    // A write empties the cache, so most people only read.
    ...(person.id % 3 === 1 ? [[write, reload]] : []),
    ...(logins.includes('cookie') ? (['login', 'logout'] as const) : []).map((form): Visit[] => [
      { ...read, method: 'POST', form },
      reload,
    ]),
  ];
  return [read, ...Array.from({ length: draws.between(1, 3) }, () => draws.pick(acts)).flat()];
}

function drawVisit(draws: SeededDraws, { bytes }: Page, person: Person, wish: string | undefined): Visit {
  const method = draws.chance(0.93) ? 'GET' : draws.pick(['HEAD', 'HEAD', 'POST'] as const);
  const hasRange = method === 'GET' && draws.chance(bytes > MIB ? 0.55 : 0.08);
  const start = draws.chance(0.25) ? 0 : draws.between(0, bytes - RANGE_MIN);
  const end = draws.pick(['', '', start + 999, start + 999, start + MIB]);
  return {
    type: 'visit',
    person,
    method,
    ...(method === 'POST' && { form: 'text' }),
    headers: {
      ...(hasRange && { range: `bytes=${start}-${end}` }),
      ...(wish && draws.chance(0.4) && { 'cache-control': wish }),
    },
    ...(draws.chance(hasRange ? 0.5 : 0.15) && { condition: hasRange ? 'if-range' : draws.pick(RELOADS) }),
    ...(bytes > MIB && draws.chance(0.3) && { pauseMs: draws.pick([500, 4_000]) }),
    ...(draws.chance(0.03) && { leavesMs: draws.between(1, 1_000) }),
  };
}

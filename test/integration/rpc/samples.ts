import type { GenericSchema } from 'valibot';
import { bindMethods, method, type RpcMethod } from '../../../node/rpc/methods/method.ts';
import { isMethodName, METHODS, type MethodName, type Result } from '../../../node/rpc/methods/methods.ts';

const T = Date.UTC(2026, 10, 23, 5, 30);
const KEY16 = '00112233445566778899aabbccddeeff';
const HASH = 'ab'.repeat(32);
/** A client-controlled key with an escape sequence, which must not reach the terminal. */
export const HOSTILE = 'h/\u001b[2Jevil';

const DRAIN = { since: T, until: T + 7_200_000, reason: HOSTILE, by: 'fra1' };

const status: Result<'status'> = {
  name: 'fra1',
  pop: '12D3KooWx',
  region: 'eu',
  cluster: null,
  version: '0.1.0',
  mode: 'degraded',
  ready: false,
  drain: DRAIN,
  lacks: ['no origin: set `origin`'],
  startedAt: T - 90_061_000,
  now: T,
  demandNow: T + 5000,
  addresses: {
    http: 'http://127.0.0.1:8080',
    dns: '127.0.0.1:5353',
    p2p: ['/ip4/127.0.0.1/tcp/1'],
    rpc: ['/d/rpc.sock', 'http://127.0.0.1:9090'],
  },
  epoch: { number: 12, startedAt: T, lengthMs: 30_000 },
  peers: { connected: 2, known: 4 },
  requests: {
    total: 200,
    hits: 150,
    peerFills: 20,
    originFills: 30,
    mirroredHits: 40,
    perSecond: 12.345,
    bytes: 5 << 20,
  },
  storage: {
    replicas: 10,
    contents: 9,
    diskBytes: 3 << 20,
    diskBudget: 10 * 2 ** 30,
    memoryBytes: 1024,
    memoryBudget: 64 << 20,
  },
  mirror: { pulledBytes: 4096, unusedBytes: 0, speculativeBytes: 100, inFlight: 1, budget: 50 << 20 },
  demand: { series: 33, historyBytes: 70_000, historyBudget: 128 << 20 },
  forecasting: {
    ...{ workers: 1, running: 1, restarts: 0, pending: 0, done: 900, cheap: 2, lastMs: 41.5 },
    network: 'in-use',
  },
  signals: [
    {
      source: 'mastodon:mastodon.example',
      state: 'failing',
      ...{ taken: 3, repeated: 1, refused: 40, failures: 2, code: 'SIGNAL_SOURCE', lastAt: T },
    },
  ],
  agreement: {
    height: 41,
    header: HASH,
    stateHash: HASH,
    planHash: null,
    planHeight: 0,
    included: 4,
    members: 5,
    member: true,
    voting: true,
    degraded: true,
    diverged: false,
    passive: false,
    rules: 1,
    charterVersion: 2,
    weight: 0.75,
    resources: 900,
    stateBytes: 45_000,
  },
  purges: { applied: 3, unacknowledged: 1 },
  audits: [],
  httpThreads: [{ running: true, connections: 12, hits: 900, relayed: 100, restarts: 0, busy: 0.25 }],
  residentBytes: 120 << 20,
  limits: [{ name: 'origin.queue', unit: 'count', max: 4096, used: 12, rejected: 3 }],
  errors: [{ code: 'ORIGIN_TIMEOUT', count: 4 }],
};

const pop = { pop: '12D3KooWx', name: 'fra1' };
const delivered = { acknowledged: [{ ...pop, afterMs: 0 }], missing: [], drained: [] };
const token = { name: 'cms', site: 'www', createdAt: T, expiresAt: null };
const named = { key: HOSTILE, key16: KEY16 };

/** A realistic result for every method. */
export const SAMPLES: { readonly [M in MethodName]: Result<M> } = {
  status,
  peers: {
    peers: [
      {
        ...pop,
        region: 'eu',
        state: 'self',
        drain: DRAIN,
        addresses: [],
        roundTripMs: null,
        since: null,
        certificateExpires: T,
        load: 0.25,
        storageFreeBytes: 2 ** 30,
        bandwidthFree: 1e6,
        lastSummaryAt: T,
        purgesInStep: null,
        version: '1.2.3',
        incompatibility: null,
        charterFeatures: ['sites.shareCookies'],
        transferProblem: null,
        skipped: [],
        member: true,
        weight: 0.75,
        missed: 0,
      },
      {
        pop: '12D3KooWy',
        name: 'nyc1',
        region: 'us',
        state: 'connected',
        drain: null,
        addresses: ['/ip4/192.0.2.1/tcp/1'],
        roundTripMs: 81.25,
        since: T,
        certificateExpires: null,
        load: null,
        storageFreeBytes: null,
        bandwidthFree: null,
        lastSummaryAt: null,
        purgesInStep: true,
        version: '1.3.0',
        incompatibility: null,
        charterFeatures: null,
        transferProblem: 'TRANSFER_UNREACHABLE',
        skipped: [],
        member: false,
        weight: null,
        missed: null,
      },
    ],
  },
  epochs: {
    epochs: [
      {
        number: 11,
        startedAt: T,
        endedAt: T + 30_000,
        state: 'undecided',
        height: null,
        header: null,
        planHash: null,
        included: null,
        summaries: 3,
        requests: 1000,
        resources: 50,
        forecasts: 70,
        placements: 9,
        pulls: 4,
        pulledBytes: 123_456,
        speculativeBytes: 0,
        decision: null,
        tookMs: 210.5,
      },
    ],
  },
  trending: {
    learningMs: 0,
    resources: [
      {
        ...named,
        region: 'eu',
        since: T,
        perMinute: 120,
        usualPerMinute: 2.5,
        expectedPerMinute: 300,
        noticedBy: 'seconds',
        held: true,
      },
    ],
  },
  forecast: {
    ...named,
    regions: [
      {
        region: 'eu',
        model: 'ridge',
        class: 'established',
        start: T,
        stepMs: 600_000,
        mean: [1.5, 2],
        lower: [0, 1],
        upper: [3, 4.25],
        recent: [1, 2, 3],
        error: 0.8,
      },
    ],
  },
  plan: {
    epoch: 12,
    state: 'own',
    madeAt: T,
    resources: 1,
    bytes: 1000,
    placements: [
      {
        ...named,
        expected: 44.5,
        bytes: 1000,
        targets: [
          { ...pop, held: true, action: 'held', code: null },
          { pop: '12D3KooWy', name: 'nyc1', held: false, action: 'pull', code: null },
        ],
        tier: 'disk',
        value: 0,
      },
    ],
  },
  explain: {
    ...named,
    here: true,
    answer: 'the plan of epoch 12 listed it',
    steps: [
      {
        step: 'demand',
        verdict: '120 requests a minute in eu',
        code: null,
        at: T,
        facts: { perMinute: 120, region: 'eu', rising: true, peak: null },
      },
      { step: 'transfer', verdict: 'refused by a peer', code: 'PEER_BUSY', at: null, facts: {} },
    ],
  },
  accuracy: {
    mirrored: {
      pairs: 3,
      usedPairs: 2,
      bytes: 30,
      usedBytes: 20,
      immatureBytes: 5,
      speculativePairs: 1,
      speculativeUsedPairs: 1,
    },
    tunings: [],
    safetyFactor: 1,
    threshold: 0,
    proposers: [{ ...pop, weight: 0.75, missed: 2 }],
    forecasts: [
      {
        proposer: 'fra1',
        model: 'ridge',
        class: 'new',
        region: 'eu',
        samples: 20,
        error: 0.7,
        wape: 0.4,
        bias: -0.05,
        coverage: 0.93,
        pinball: 0.2,
        weight: 1,
        steps: [
          { step: 'next', samples: 20, error: 0.7, wape: 0.4, bias: -0.05, coverage: null, pinball: null },
          { step: 'horizon', samples: 9, error: 0.8, wape: 0.3, bias: 0.1, coverage: 0.93, pinball: 0.2 },
        ],
      },
    ],
    signals: [{ source: 'mastodon:mastodon.example', judged: 40, open: 3, uplift: 3.5, gain: 6, trust: 0.5 }],
    network: {
      ...{ state: 'in-use', trainedAt: T, triedOn: 200, errorWithout: 0.2, errorWith: 0.19 },
      ...{ adopted: 1, refused: 0, failed: 0 },
    },
    copies: [
      {
        ...{ kind: 'demand', copies: 10, bytes: 1000, trust: 0.4 },
        ...{ usedBytes: 600, evictedBytes: 350, waitingBytes: 50 },
      },
    ],
  },
  announce: { ...named, at: T, stored: true },
  signal: { ...named, taken: false, reason: 'repeated' },
  replicas: {
    replicas: [
      {
        ...named,
        variant: 'gzip',
        status: 200,
        content: HASH,
        size: 1234,
        tier: 'disk',
        source: 'plan',
        standing: 'valid',
        version: '1.0@x',
        receivedAt: T,
        freshUntil: null,
        fetchedBy: ['fra1'],
        tags: ['news'],
        hits: 3,
      },
    ],
    next: KEY16,
    total: 77,
  },
  tag: {
    ...named,
    site: 'www',
    replication: 'held',
    priority: 0.5,
    tier: 'disk',
    version: '1.0@x',
    content: HASH,
    size: 1234,
    slices: null,
    storedSlices: null,
    updatedAt: T,
    holders: [{ ...pop, version: '1.0@x' }],
    labels: ['news'],
  },
  purge: {
    fronts: [],
    issuer: '12D3KooWx',
    seq: 3,
    target: 'tag news',
    soft: false,
    kind: 'url',
    removed: 4,
    acknowledged: [{ ...pop, afterMs: 1.5 }],
    missing: [{ pop: '12D3KooWy', name: 'nyc1', code: 'PEER_TIMEOUT' }],
    drained: [],
    complete: false,
    tookMs: 1000,
  },
  purges: {
    purges: [
      {
        ...{ at: T, issuer: pop.pop, issuerName: pop.name, seq: 3, by: 'token cms' },
        kind: 'url',
        ...{ target: HOSTILE, site: 'www', soft: true, ...delivered },
      },
    ],
    unreachable: ['nyc1'],
  },
  drain: {
    ...{ name: 'fra1', drain: DRAIN, finished: true, responses: 0, transfers: 0, lastResortFor: ['www'] },
    ...{ ...delivered, complete: true, tookMs: 4 },
  },
  undrain: { name: 'fra1', wasDrained: true, ...delivered, complete: true, tookMs: 4 },
  'token.create': { ...token, token: 'presage_x' },
  'token.list': { tokens: [token] },
  'token.revoke': { name: 'cms' },
  'front.config': { files: [{ path: '/etc/varnish/default.vcl', content: 'vcl 4.1;' }] },
  'front.check': {
    ok: true,
    checks: [{ name: 'clearing', status: 'ok', message: 'a recalled response is gone', remedy: null }],
  },
  'store.check': {
    ...{ replicas: 5, bytes: 5_000, purged: 1, forbidden: 0, damaged: 2 },
    ...{ diskBytes: 4_000, diskBudget: 10_000, tookMs: 3.5 },
  },
  'dns.set': {
    name: '_acme-challenge.example.net',
    expiresAt: T,
    acknowledged: [{ ...pop, afterMs: 1.5 }],
    missing: [{ pop: '12D3KooWy', name: 'nyc1', code: 'PEER_UNKNOWN' }],
    drained: [],
    complete: true,
    tookMs: 4,
  },
  overview: {
    ...{ name: 'fra1', version: '0.1.0', now: T, demandNow: T, demandSpeed: 1, regions: ['eu'] },
    headline: { problem: `${HOSTILE}.`, effect: '', before: '' },
    problems: [
      { severity: 'warning', pops: ['fra1'], what: HOSTILE, since: T, effect: HOSTILE, remedy: HOSTILE },
    ],
    pops: [
      {
        ...{ name: 'fra1', region: 'eu', state: 'up', since: T },
        ...{ certificateExpires: null, fallback: null, recent: [], report: null },
      },
    ],
    upcoming: [{ at: T, what: HOSTILE, detail: HOSTILE }],
    ...{ begun: [], unusedShare: null, forecasts: { aheadMs: 30_000, errors: [] } },
  },
  history: { start: T, stepMs: 5_000, steps: [null] },
  spread: { resources: [] },
  ingest: { accepted: 1, refused: 0, reasons: [] },
  link: { url: 'http://h/a', key: 'h/a', key16: KEY16, label: 'aaa', name: null, link: null },
  config: {
    file: null,
    values: [{ key: 'name', value: 'fra1', source: 'flag', from: '--name', doc: 'Name.' }],
  },
};

/** Binds all methods with their real schemas, but with `run` as the handler. */
export function methodsReturning(run: (name: MethodName, params: unknown) => unknown): RpcMethod[] {
  const methods = Object.keys(METHODS)
    .filter(isMethodName)
    .map((name) => {
      const { summary, params, result }: { summary: string; params: GenericSchema; result: GenericSchema } =
        METHODS[name];
      return [name, method({ summary, params, result, run: (given) => run(name, given) })] as const;
    });
  return bindMethods(Object.fromEntries(methods), undefined);
}

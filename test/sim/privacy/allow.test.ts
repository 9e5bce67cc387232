import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { announce, announceCancel } from '../../../node/admin/rpc/methods/announce.ts';
import { ingest } from '../../../node/admin/rpc/methods/ingest.ts';
import { purge } from '../../../node/admin/rpc/methods/purge.ts';
import { purges } from '../../../node/admin/rpc/methods/purges.ts';
import { signal } from '../../../node/admin/rpc/methods/signal.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { LogDemand } from '../../../node/http/demand.ts';
import { PROTOCOLS, TOPICS } from '../../../node/p2p/network/protocols.ts';
import { CHECKS_PROTOCOL } from '../../../protocol/admin/checks/messages.ts';
import {
  SENDERS_PROTOCOL,
  TAIL_PROTOCOL,
  TOP_PROTOCOL,
} from '../../../protocol/admin/monitoring/request-messages.ts';
import { CERTIFICATE_KEY_PROTOCOL } from '../../../protocol/certificates/messages.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { StreamProtocol } from '../../../protocol/core/ports/streams.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import { DEMAND_PROTOCOL, HANDOVER_PROTOCOL } from '../../../protocol/placement/demand-transfer.ts';
import { SEQUENCE_PROTOCOL } from '../../../protocol/placement/sequences/messages.ts';
import { CLIENT_HEADERS_PROTOCOL } from '../../../protocol/replication/client-headers.ts';
import { NAME_PROTOCOL, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { ORIGIN_TIME_PROTOCOL, PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';
import {
  PRELOAD_FILE_PROTOCOL,
  PRELOAD_PAGE_PROTOCOL,
  PRELOADS_PROTOCOL,
} from '../../../protocol/replication/preload/messages.ts';
import { REMOVAL_PROTOCOL } from '../../../protocol/replication/removals.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { build, jobOf } from '../distance/builds.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from '../distance/world.ts';
import { showPreload, startPreload } from '../world/releases.ts';
import { CALL, openServices } from '../world/services.ts';

/** Each path, tag and body of the site contains this word, and so does the User-Agent of its clients. */
const SECRET = 'confidential';
/** These PoPs are beside the origin, where they would make good parents. The last two join late. */
const [EXCLUDED, LATE, LATE_EXCLUDED] = [3, 4, 5];
const ALLOWED = [NEAR, FAR, NEIGHBOR, LATE];
const FEED = `/${SECRET}/feed`;
const PAGE = `/${SECRET}/page~1`;
const pathOf = (name: string, size = 1_000) => `/${SECRET}/${name}~${size}`;
const urlOf = (path: string) => `http://${STALE_HOST}${path}`;
const POPULAR = [...'abcdef'].map((name) => pathOf(`popular/${name}`, 100_000));
const LARGE = pathOf('large', 9_000_000);
const SCRIPT = `${pathOf('script')}.js`;
const JOB = jobOf(`${SECRET}/build`, 24);

let cluster: DistantCluster;
let release: string;
const closers: (() => unknown)[] = [];
const daemons = new Map<number, Awaited<ReturnType<typeof openServices>>>();
/** The protocols and topics by which PoPs got any message, a call, and a message with the secret. */
const heard = { allowed: new Set<string>(), excluded: new Set<string>() };
const called = { allowed: new Set<string>(), excluded: new Set<string>() };
const told = { allowed: new Set<string>(), excluded: new Set<string>() };
/** The names of the `QUESTIONS` to which each PoP got an answer. */
const answered = new Map<number, string[]>();

const hasSecret = ({ buffer, byteOffset, length }: Uint8Array): boolean =>
  Buffer.from(buffer, byteOffset, length).includes(SECRET);

function inspect(to: number, name: string, bytes: Uint8Array, isCall: boolean): void {
  const group = ALLOWED.includes(to) ? 'allowed' : 'excluded';
  heard[group].add(name);
  if (isCall) called[group].add(name);
  if (hasSecret(bytes)) told[group].add(name);
}

async function open(...pops: number[]): Promise<void> {
  for (const pop of pops)
    daemons.set(pop, await cluster.finish(openServices(cluster.pop(pop), (_, close) => closers.push(close))));
}

const at = (pop: number) => daemons.get(pop)!;
const site = () => at(NEAR).sites.ofHost(STALE_HOST)!;
const key16At = (path: string) => key16Of((STALE_HOST + path) as ResourceKey, site().secret);
const counted = (metric: string, label?: string) =>
  ALLOWED.reduce((sum, pop) => sum + cluster.pop(pop).metrics.sum(metric, label), 0);

function publish(...paths: string[]): void {
  const items = paths.map((path) => `<item><link>${path}</link></item>`).join('');
  cluster.origin.pages.set(FEED, { type: 'text/xml', body: `<rss><channel>${items}</channel></rss>` });
}

async function serveClients(): Promise<void> {
  cluster.origin.startsSlowly = true;
  // An excluded PoP passes requests on, and so learns that it is near the origin.
  await cluster.get('/open~1000', EXCLUDED);
  await cluster.warm(`${SECRET}/popular`, 100_000);
  for (const path of POPULAR) await cluster.get(path, FAR);
  for (const path of POPULAR) await cluster.get(path, NEAR, NEIGHBOR);
  cluster.origin.startsSlowly = false;
  for (const pop of [FAR, NEIGHBOR]) await cluster.get(LARGE, pop);
  cluster.origin.pages.set(PAGE, { type: 'text/html', body: `<script src="${pathOf('part')}"></script>` });
  await cluster.get(PAGE, FAR);
  // A single request causes no copy at other PoPs.
  await cluster.get(pathOf('regional'), ...new Array<number>(8).fill(FAR));
  // Clients keep asking for files that soon expire.
  cluster.origin.cacheControl = 'max-age=15';
  for (let round = 0; round < 25; round += 1) await cluster.get(pathOf('brief'), NEAR, FAR, NEIGHBOR);
  cluster.origin.cacheControl = 'max-age=3600';
}

async function foretell(): Promise<void> {
  publish(pathOf('old'), pathOf('new'));
  const soon = cluster.pop(NEAR).demandNow + 20_000;
  await cluster.finish(announce.call({ url: urlOf(pathOf('announced')), at: soon }, at(NEAR), CALL));
  await cluster.finish(
    announce.call({ url: urlOf(pathOf('cancelled')), at: soon + 3_600_000 }, at(NEAR), CALL),
  );
  await cluster.finish(announceCancel.call({ url: urlOf(pathOf('cancelled')) }, at(FAR), CALL));
  await cluster.finish(signal.call({ url: urlOf(pathOf('signalled')) }, at(NEAR), CALL));
  const files = ['a', 'b', 'c', 'd'].map((name) => ({ url: urlOf(pathOf(`release/${name}`)) }));
  release = (await cluster.finish(startPreload(cluster.pop(NEAR), files))).id;
  await cluster.wait(35_000);
}

async function invalidate(): Promise<void> {
  const write = { host: STALE_HOST, path: pathOf('part'), method: 'DELETE', address: addressIn(FAR, 1) };
  await cluster.finish(cluster.pop(FAR).request(write));
  await cluster.finish(cluster.pop(FAR).request({ ...write, path: pathOf('beacon'), method: 'POST' }));
  for (const target of [{ url: urlOf(PAGE) }, { prefix: urlOf(`/${SECRET}/brief`) }, { tag: SECRET }])
    await cluster.finish(purge.call({ ...target, wait: true }, at(NEAR), CALL));
  await cluster.wait(15_000);
}

async function burst(): Promise<void> {
  for (let client = 0; client < 1_200; client += 1) {
    void cluster.pop(FAR).request({
      host: STALE_HOST,
      path: pathOf('burst'),
      address: addressIn(FAR, client),
      headers: cluster.headers,
    });
    if (client % 20 === 0) await cluster.wait(100);
  }
  await cluster.wait(3_000);
}

/** Gives a PoP a finding, which names a path. A real one would take thousands of hits. */
function findSharedWrongly(): void {
  const { edge, clock } = at(FAR);
  const record = edge.checks.ledger.recordOf({ site: site().id, rule: '', isTrial: false });
  const compared = { target: PAGE, network: 'office', traits: ['cookie id'], parts: ['body'] };
  record.add(compared, 'request');
  record.confirm(compared, 'request', clock.monotonic());
}

/** Lets the operator of a PoP look at the cluster. */
async function look(pop: number): Promise<void> {
  const { monitor } = at(pop);
  await cluster.finish(
    Promise.all([
      monitor.overview(),
      monitor.sites({ limit: 10, spanMs: 900_000 }),
      monitor.gain({ days: 7, limit: 10 }),
      monitor.checks(),
      monitor.spread(key16At(POPULAR[0]!)),
      purges.call({}, at(pop), CALL),
    ]),
  );
}

async function importLog(): Promise<void> {
  const pop = at(NEAR);
  const line = {
    at: Math.floor(pop.demand.now()) - 7_200_000,
    client: '10.0.0.1',
    method: 'GET',
    url: pathOf('logged'),
    host: STALE_HOST,
    status: 200,
    bytes: 1_000,
  };
  const needs = { ...pop, config: loadConfig({ env: {}, cwd: '/' }), logDemand: new LogDemand(pop) };
  await cluster.finish(ingest.call({ observations: [line, line, line] }, needs, CALL));
}

/** A call about the site, with a test of whether the reply reveals anything. */
const question = <Request, Reply>(
  protocol: StreamProtocol<Request, Reply>,
  request: () => NoInfer<Request>,
  reveals: (reply: Reply) => boolean = (reply) => hasSecret(protocol.reply.encode(reply)),
) => ({
  name: protocol.name,
  isAnswered: (pop: number): Promise<boolean> =>
    at(pop)
      .streams.call(cluster.pop(FAR).id, protocol, request(), { deadlineMs: 5_000 })
      .then(reveals, () => false),
});

const TAIL = question(TAIL_PROTOCOL, () => ({
  id: 'all',
  filter: {
    site: null,
    match: '',
    method: null,
    cache: null,
    statuses: [0, 999] as [number, number],
    minWaitMs: 0,
  },
}));

const placeInRelease = () => ({ id: release, site: site().id, index: 0, revision: 0 });

/**
 * An excluded PoP never makes most of these calls, so its traffic cannot show a missing guard. An allowed PoP makes each
 * one too, because an empty reply proves nothing if there was nothing to reveal.
 */
const QUESTIONS = [
  question(CERTIFICATE_KEY_PROTOCOL, () => site().id, Boolean),
  question(CHECKS_PROTOCOL, () => ({ site: null })),
  question(CLIENT_HEADERS_PROTOCOL, () => STALE_HOST),
  question(
    DEMAND_PROTOCOL,
    () => null,
    ({ resources }) => resources.some(({ key16 }) => key16 === key16At(POPULAR[0]!)),
  ),
  question(
    HANDOVER_PROTOCOL,
    () => [site().id],
    (served) => served.length > 0,
  ),
  question(NAME_PROTOCOL, () => [key16At(POPULAR[0]!)]),
  question(
    ORIGIN_TIME_PROTOCOL,
    () => ({ times: [], areAll: true }),
    (times) => times.some(([id]) => id === site().id),
  ),
  question(
    PRELOADS_PROTOCOL,
    () => ({ id: undefined, preloads: [] }),
    ({ preloads }) => preloads.length > 0,
  ),
  question(PRELOAD_FILE_PROTOCOL, placeInRelease, ({ kind }) => kind !== 'declined'),
  question(PRELOAD_PAGE_PROTOCOL, placeInRelease),
  question(REMOVAL_PROTOCOL, () => key16At(SCRIPT), Boolean),
  question(REPLICA_PROTOCOL, () => [{ key16: key16At(POPULAR[0]!), variant: undefined }]),
  question(
    PARENT_PROTOCOL,
    () => {
      const key = (STALE_HOST + pathOf('guessed')) as ResourceKey;
      return {
        id: 1_000_000,
        until: 1 << 20,
        request: {
          key,
          path: pathOf('guessed'),
          isBackground: false,
          stripped: undefined,
          configHash: effectiveRulesOfKey(site(), key).configHash,
          headers: [],
        },
      };
    },
    Array.isArray,
  ),
  question(SEQUENCE_PROTOCOL, () => ({ site: site().id, recent: JOB.slice(0, 8).map(key16At) })),
  question(TOP_PROTOCOL, () => ({ by: 'requests' as const, site: null, match: '', spanMs: 900_000 })),
  question(SENDERS_PROTOCOL, () => ({
    of: 'agents' as const,
    by: 'requests' as const,
    site: null,
    match: '',
    spanMs: 900_000,
  })),
  TAIL,
];

async function ask(pop: number): Promise<void> {
  // A tail collects from its first call on.
  await cluster.finish(TAIL.isAnswered(pop));
  await cluster.get(POPULAR[0]!, FAR);
  await look(pop);
  const replies = await cluster.finish(Promise.all(QUESTIONS.map(({ isAnswered }) => isAnswered(pop))));
  answered.set(
    pop,
    QUESTIONS.filter((_, index) => replies[index]).map(({ name }) => name),
  );
}

beforeAll(async () => {
  // Virtual time would not wait for a module that is being loaded.
  await Promise.all([
    import('../../../node/http/formats/feeds.ts'),
    import('../../../node/http/formats/html.ts'),
    import('../../../node/admin/monitor/overview.ts'),
    import('../../../node/admin/monitor/spread.ts'),
  ]);
  const settings = {
    allow: ALLOWED.map((pop) => `pop-${pop}`),
    watch: [FEED],
    watchInterval: 10_000,
    rules: [{ name: 'scripts', path: ['*.js'], keepRemoved: '1d' }],
    certificate: 'auto' as const,
  };
  cluster = await DistantCluster.start(settings, 'on', {
    further: 3,
    running: LATE,
    audit: 1,
    sent: inspect,
    location: { pops: [NEAR, EXCLUDED] },
  });
  cluster.origin.fields = [['surrogate-key', SECRET]];
  cluster.headers = ['user-agent', SECRET];
  publish(pathOf('old'));
  await open(NEAR, FAR, NEIGHBOR, EXCLUDED);
  findSharedWrongly();
  await serveClients();
  await foretell();
  await importLog();
  await invalidate();
  for (const pop of [NEAR, FAR]) await build(cluster, pop, JOB);
  await burst();
  // Such a file outlives its removal, so peers ask for it.
  cluster.origin.cacheControl = 'max-age=3600';
  await cluster.get(SCRIPT, FAR);
  cluster.origin.admits = () => false;
  await cluster.get(`/${SECRET}/gone~1000.0123abcd.js`, FAR);
  cluster.origin.admits = () => true;
  // Only a PoP without clients asks for their headers on its own, and by then no excluded one is running.
  await cluster.finish(at(NEAR).edge.core.context.deps.cluster?.usualHeaders?.(site(), STALE_HOST));
  for (const pop of [NEIGHBOR, EXCLUDED]) await ask(pop);
  // A new PoP is warmed only if the peers that it reaches first know any demand.
  cluster.pop(EXCLUDED).crash();
  for (const pop of [LATE, LATE_EXCLUDED]) await cluster.add(pop, 12_000);
  await open(LATE, LATE_EXCLUDED);
  await ask(LATE_EXCLUDED);
});

afterAll(() => {
  for (const close of closers) close();
  cluster.stop();
});

describe('A cluster with every feature', () => {
  it('sends no URL, tag or content of a site to a PoP outside its allow', () => {
    expect([...told.excluded]).toEqual([]);
    expect([...heard.excluded]).toEqual(
      expect.arrayContaining([
        'announcement',
        'name',
        'notices',
        'purge-log',
        'release-page',
        'replica',
        'report',
        'signal',
        'trail',
      ]),
    );
  });

  it('answers the calls about the site only for an allowed PoP', () => {
    expect(answered.get(NEIGHBOR)).toEqual(QUESTIONS.map(({ name }) => name));
    expect([answered.get(EXCLUDED), answered.get(LATE_EXCLUDED)]).toEqual([[], []]);
  });

  it('reports a problem of the site to all PoPs, without its path', async () => {
    await cluster.wait(12_000);
    expect(JSON.stringify(at(LATE_EXCLUDED).monitor.peerProblems())).toContain('SHARED_WRONGLY');
    expect([...told.excluded]).toEqual([]);
  });

  it('does not ask an excluded PoP to fetch, or about the site', () => {
    const closed = ['certificate-key', 'client-headers', 'release-file', 'removal', 'shield', 'writes'];
    expect(closed.filter((name) => called.allowed.has(name))).toEqual(closed);
    expect(closed.filter((name) => called.excluded.has(name))).toEqual([]);
  });

  it('sends them to the allowed PoPs', () => {
    expect([...told.allowed].sort()).toEqual([
      'checks',
      'chunk',
      'client-headers',
      'name',
      'publication',
      'purge-log',
      'release-page',
      'replica',
      'senders',
      'shield',
      'tail',
      'top',
      'trail',
      'watch',
    ]);
  });

  it('uses each protocol and topic, except those for fetching documents, clearing fronts, the operator, tokens and progress', () => {
    const unused = [...PROTOCOLS, ...TOPICS]
      .map(({ name }) => name)
      .filter((name) => !heard.allowed.has(name));
    expect(unused.sort()).toEqual([
      'charter',
      'clearance',
      'farewell',
      'generation',
      'generationSync',
      'release-loading',
      'tokens',
    ]);
  });

  it.each([
    ['misses from peers', 'pulled_bytes_total', 'client'],
    ['parents', 'shielded_requests_total', 'answered'],
    ['refreshes', 'edge_refreshes_total', 'unchanged'],
    ['audits', 'audits_total', 'same'],
    ['watches', 'index_checks_total', 'changed'],
    ['signals', 'signals_heard_total', 'taken'],
    ['certificates', 'certificate_orders_total', 'issued'],
  ])('has run %s', (_, metric, label) => {
    expect(counted(metric, label)).toBeGreaterThan(0);
  });

  it.each(['demand', 'parts', 'published', 'announcement', 'purge', 'join', 'trails'])(
    'has made copies of the kind %s',
    (kind) => {
      const accounts = ALLOWED.flatMap((pop) => at(pop).store.replicas.catalogue.utility.copies);
      expect(accounts.some((account) => account.kind === kind && account.copies > 0)).toBe(true);
    },
  );

  it('has sent slices, applied the write and each purge, and completed the release', async () => {
    expect(cluster.pop(NEIGHBOR).metrics.sum('pulled_bytes_total')).toBeGreaterThan(SLICE_BYTES);
    // The purge of the tag counts once for each of the two sites.
    expect(cluster.pop(EXCLUDED).metrics.sum('purges_applied_total')).toBe(5);
    const { pops } = await cluster.finish(showPreload(cluster.pop(NEAR), release));
    expect(pops.map(({ state }) => state)).toEqual(ALLOWED.map(() => 'confirmed'));
    expect([...told.excluded]).toEqual([]);
  });
});

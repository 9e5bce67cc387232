import { summarize } from '../../../node/admin/monitor/checks.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { credentialsOf, readRevocations, signedCharter } from '../cluster/operator.ts';
import { CoalescingClock, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork, type Tampering } from '../world/network.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { type History, hasOutage, TOKEN_PREFIX, tokensIn } from './history.ts';
import { KINDS } from './kinds.ts';
import { Evidence } from './oracle/evidence.ts';
import { judge, type Violation } from './oracle/judge.ts';
import { RecordingOrigin } from './origin.ts';
import { charterFor, drawSettings, OCEAN_MS, type Settings } from './settings.ts';
import { Traffic } from './traffic.ts';

/** Time in which the PoPs start and connect, virtual ms. */
const START_MS = 3_000;
/** Time in which visits begin, virtual ms. */
const TRAFFIC_MS = 25_000;
/** Time between two changes of the rules, virtual ms. */
const EDITION_MS = 9_000;
/** Time after which a visit that has not ended counts as stuck, virtual ms. */
const VISIT_MS = 90_000;
/** Number of epochs after the last visit, in which the cluster may still make up requests. */
const IDLE_EPOCHS = 3;
/** Probability that a run has a kind. In a smaller mix, one kind has more influence on what the PoPs learn. */
const KIND_CHANCE = 0.45;
const LINKS = { loss: 0, duplicates: 0, minMs: 5, stragglers: 0 };

export interface ScenarioOptions {
  readonly seed: number;
  /** Drawn from the seed if absent. */
  readonly pops?: number | undefined;
  /** Names in `KINDS`. Drawn from the seed if absent. */
  readonly kinds?: readonly string[] | undefined;
}

export interface Outcome {
  readonly settings: Settings;
  readonly violations: readonly Violation[];
  /** How often things happened, so that tests can detect a run in which a feature was idle. */
  readonly counts: Readonly<Record<string, number>>;
}

/** Sends the traffic of a seed through a cluster without faults, and judges what clients and the origin have seen. */
export async function runScenario({ seed, pops: size, kinds }: ScenarioOptions): Promise<Outcome> {
  const draws = new SeededDraws(seed);
  const drawn = drawSettings(draws.apart());
  const settings = { ...drawn, pops: size ?? drawn.pops };
  const clock = new VirtualClock();
  const history: History = {
    startedAt: clock.now,
    settings,
    exchanges: [],
    arrivals: [],
    changes: [],
    mentions: [],
    activations: [],
    verdicts: [],
  };
  const origin = new RecordingOrigin(history, draws.apart());
  const pops = buildCluster(history, clock, origin, draws.apart());
  const traffic = new Traffic({ history, clock, origin, pops });
  const plays = Object.entries(KINDS).flatMap(([name, kind]) => {
    const own = draws.apart();
    const isDrawn = own.chance(KIND_CHANCE) || kind.isNeeded?.(settings);
    return (kinds?.includes(name) ?? isDrawn) ? [traffic.open(name, kind, own)] : [];
  });
  const started = Promise.all(pops.map((pop) => pop.start()));
  await clock.runSettled(START_MS);
  await started;

  const visits = plays.map((play) => play(TRAFFIC_MS));
  changeRules(history, clock, pops, draws.apart());
  let hasEnded = false;
  const ended = Promise.all(visits).finally(() => {
    hasEnded = true;
  });
  // A mistake in a kind must fail the run, but a visit that is stuck must not hold it up.
  const timedOut = clock.runSettled(TRAFFIC_MS + VISIT_MS, () => hasEnded);
  await Promise.race([ended, timedOut]);
  await timedOut;
  await clock.runSettled(IDLE_EPOCHS * settings.epochMs);
  history.verdicts.push(...verdictsOf(pops, clock));
  const counts = countsOf(history, pops);
  for (const pop of pops) pop.crash();
  return { settings, violations: judge(history), counts };
}

/** Lets the operator hand each further edition to some PoP during the traffic, and records when it takes effect. */
function changeRules(
  { settings, activations }: History,
  clock: VirtualClock,
  pops: readonly SimulatedPop[],
  draws: SeededDraws,
): void {
  const chartersOf = (pop: SimulatedPop) => pop.running!.operator.charters;
  for (const pop of pops)
    chartersOf(pop).watch(({ version }) =>
      activations.push({ pop: pop.index, edition: version - 1, at: clock.now }),
    );
  for (let edition = 1; edition < settings.editions.length; edition++) {
    const signed = signedCharter(charterFor(settings, edition));
    const pop = draws.pick(pops);
    clock.after((edition - 1) * EDITION_MS + draws.between(2_000, 5_000), () =>
      chartersOf(pop).consider(signed),
    );
  }
}

/** Returns what `presage checks` would say about the rules in trial. */
function verdictsOf(pops: readonly SimulatedPop[], clock: VirtualClock): string[] {
  const running = pops.map((pop) => pop.running!);
  const reports = running.flatMap(({ edge }) => edge.checks.ledger.report(clock.now));
  return summarize(running[0]!.sites.all, reports).trials.map(({ verdict }) => verdict);
}

function countsOf(history: History, pops: readonly SimulatedPop[]): Outcome['counts'] {
  const { exchanges, arrivals, changes, activations, verdicts } = history;
  const evidence = new Evidence(history);
  const sum = (metric: string) => pops.reduce((total, { metrics }) => total + metrics.sum(metric), 0);
  const withStatus = (pattern: RegExp) =>
    exchanges.filter(({ received }) => pattern.test(received?.headers.get('cache-status') ?? '')).length;
  const counts: Record<string, number> = {
    requests: exchanges.length,
    'origin requests': arrivals.length,
    'changes of rules': new Set(activations.map(({ edition }) => edition)).size,
    'hits by a rule': withStatus(/; hit; detail=rule/),
    'shielded requests': arrivals.filter(({ shield }) => shield !== undefined).length,
    'shielded personal responses': arrivals.filter(
      (one) => one.shield !== undefined && !evidence.isStorable(one),
    ).length,
    'checks of indexes': sum('index_checks_total'),
    'writes and purges': changes.length,
    'small ranges': withStatus(/detail=small-range/),
    'safe trials': verdicts.filter((verdict) => verdict === 'safe').length,
    'requests in an outage': arrivals.filter(({ request, at }) => hasOutage(history, request, at)).length,
    'requests without their cookies': arrivals.filter((one) => evidence.lacksCookies(one)).length,
    refreshes: sum('edge_refreshes_total'),
    audits: sum('audits_total'),
    slices: arrivals.filter(({ request }) => 'if-range' in request.headers).length,
  };
  for (const { kind, copies } of pops.flatMap(
    (pop) => pop.running?.store.replicas.catalogue.utility.copies ?? [],
  ))
    counts[`copies (${kind})`] = (counts[`copies (${kind})`] ?? 0) + copies;
  return counts;
}

function buildCluster(
  history: History,
  clock: VirtualClock,
  origin: RecordingOrigin,
  draws: SeededDraws,
): SimulatedPop[] {
  const { pops, heuristic, audit, hasOcean } = history.settings;
  const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, {
    ...LINKS,
    maxMs: hasOcean ? 15 : 60,
  });
  for (let far = 1; hasOcean && far < pops; far++) {
    links.slow(0, far, OCEAN_MS.pops);
    links.slow(far, 0, OCEAN_MS.pops);
  }
  const network = new ClusterNetwork(links, {
    clock,
    random: draws.apart().random,
    revocations: { read: readRevocations },
  });
  const base = loadConfig({ env: {}, cwd: '/' });
  const config = {
    ...base,
    p2p: { ...base.p2p, bootstrap: pops > 1 ? ['simulated'] : [] },
    http: { ...base.http, heuristic },
    storage: { ...base.storage, budget: 256 << 20, memory: 32 << 20, objects: 10_000 },
    cluster: { ...base.cluster, audit },
    memory: { ...base.memory, history: 8 << 20 },
  };
  const work = new SharedWork();
  return credentialsOf(pops, pops, charterFor(history.settings)).map(
    (credentials, index) =>
      new SimulatedPop({
        index,
        credentials,
        config,
        clock,
        network,
        origin: { client: (own) => origin.client(index, own) },
        work,
        random: draws.apart().random,
        disk: { minMs: 1, maxMs: 8 },
        speed: 1,
        logLines: 0,
        lies: { network: wiretap(history, clock) },
        happened: () => undefined,
      }),
  );
}

/** Records which tokens of URLs a PoP sends to which other, and changes no message. */
function wiretap({ mentions }: History, clock: VirtualClock): Tampering {
  const read = (protocol: string, bytes: Uint8Array, to: number): Uint8Array => {
    const message = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    if (message.includes(TOKEN_PREFIX))
      for (const token of tokensIn(message.toString('latin1')))
        mentions.push({ token, to, protocol, at: clock.now });
    return bytes;
  };
  // A parent returns to a PoP what the origin would have sent it directly.
  const reply: typeof read = (protocol, bytes, to) =>
    protocol === 'shield' ? bytes : read(protocol, bytes, to);
  return { gossip: (topic, bytes, to) => [read(topic, bytes, to)], request: read, reply };
}

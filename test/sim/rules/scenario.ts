import { summarize } from '../../../node/admin/monitor/checks.ts';
import { signedCharter } from '../cluster/operator.ts';
import { Exceptions } from '../exceptions.ts';
import { VirtualClock } from '../world/clock.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { SeededDraws, twistDraws } from '../world/random.ts';
import { buildCluster, type Message, startAll } from './cluster.ts';
import { type History, hasOutage, TOKEN_PREFIX, tokensIn } from './history.ts';
import { KINDS, TWISTS } from './kinds.ts';
import { Evidence } from './oracle/evidence.ts';
import { judge, type Violation } from './oracle/judge.ts';
import { RecordingOrigin } from './origin.ts';
import { charterFor, drawSettings, type Settings } from './settings.ts';
import { Traffic } from './traffic.ts';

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

export interface ScenarioOptions {
  readonly seed: number;
  /** Drawn from the seed if absent. */
  readonly pops?: number | undefined;
  /** Names in `KINDS`. Drawn from the seed if absent. */
  readonly kinds?: readonly string[] | undefined;
  /** Whether the run has no twists. */
  readonly basic?: boolean | undefined;
}

export interface Outcome {
  readonly settings: Settings;
  readonly violations: readonly Violation[];
  /** How often things happened, so that tests can detect a run in which a feature was idle. */
  readonly counts: Readonly<Record<string, number>>;
}

/** Sends the traffic of a seed through a cluster without faults, and judges what clients and the origin have seen. */
export async function runScenario(
  { seed, pops: size, kinds, basic }: ScenarioOptions,
  exceptions = new Exceptions(),
): Promise<Outcome> {
  const draws = new SeededDraws(seed);
  const drawn = drawSettings(draws.apart());
  const settings = { ...drawn, pops: size ?? drawn.pops, basic };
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
  const origin = new RecordingOrigin(history, clock, draws.apart());
  const pops = buildCluster(clock, draws.apart(), {
    settings,
    charter: charterFor(settings),
    logLines: 0,
    origin: origin.server,
    overhear: (message) => noteTokens(history, message, clock.now),
  });
  const traffic = new Traffic({ history, clock, origin, pops });
  const ofTwists = twistDraws(seed);
  const plays = Object.entries(KINDS).flatMap(([name, kind]) => {
    if (basic && name in TWISTS) return [];
    const own = (name in TWISTS ? ofTwists : draws).apart();
    const isDrawn = own.chance(KIND_CHANCE) || kind.isNeeded?.(settings);
    return (kinds?.includes(name) ?? isDrawn) ? [traffic.open(name, kind, own)] : [];
  });
  await startAll(pops, clock);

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
  const outcome = { settings, counts: countsOf(history, pops), violations: judge(history, exceptions) };
  // Stop cleanly. Node keeps the signal of an unfinished check of an index, and with it the whole run.
  for (const pop of pops) void pop.stop();
  await clock.runSettled(VISIT_MS, () => pops.every(({ running }) => !running));
  return outcome;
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
  const evidence = new Evidence(history, new Exceptions());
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

/** Records which tokens of URLs a PoP sends to which other. */
function noteTokens({ mentions }: History, { protocol, bytes, to, isReply }: Message, at: number): void {
  const message = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  // A parent returns to a PoP what the origin would have sent it directly.
  if ((isReply && protocol === 'shield') || !message.includes(TOKEN_PREFIX)) return;
  for (const token of tokensIn(message.toString('latin1'))) mentions.push({ token, to, protocol, at });
}

import * as v from 'valibot';
import { LEAD_MS } from '../../../../actors/forecasts/announcer.ts';
import type { ForecastExplanation, PlanState } from '../../../../actors/forecasts/forecaster.ts';
import type { ReplicatorStatus } from '../../../../actors/replication/replicator.ts';
import type { Routing } from '../../../../actors/steering/router.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { shownUrl } from '../../../../protocol/admin/monitoring/shown-url.ts';
import type { DecidedResource } from '../../../../protocol/consensus/decision/participant.ts';
import { isKey16, type Key16, type PopId, type SiteId } from '../../../../protocol/core/ids.ts';
import type { Clock, DemandClock } from '../../../../protocol/core/ports/clock.ts';
import { standingOf } from '../../../../protocol/core/replica.ts';
import type { NewFileExplanation } from '../../../../protocol/placement/families.ts';
import type { SourceTimes } from '../../../../protocol/placement/fetch-times.ts';
import type { UtilityExplanation } from '../../../../protocol/placement/replica-utility.ts';
import type { ReplicationKind } from '../../../../protocol/placement/replication-accounts.ts';
import type { ReplicationRefusal } from '../../../../protocol/placement/utility.ts';
import type { HeldReplica } from '../../../../protocol/replication/catalogue/held-replica.ts';
import type { CountryOf } from '../../../../protocol/sites/conditions.ts';
import { rulesOf } from '../../../../protocol/sites/effective-rules.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { EdgeCore } from '../../../http/edge.ts';
import type { Cacheability } from '../../../http/fills/cacheability.ts';
import type { Premieres } from '../../../http/prefetch/premieres.ts';
import type { PreloadCommands } from '../../../http/preload/commands.ts';
import { unkeyedIn } from '../../../http/semantics/unkeyed.ts';
import {
  counted,
  decimal,
  fields,
  bytes as formatBytes,
  instant as formatInstant,
  printable,
} from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
import { boolean, choice, instant, list, named, nullable, resource, text } from '../results/fields.ts';
import { keysOf, type Naming, popName, resourceOf, splitUrl, stampText } from '../results/names.ts';
import { newFileStory } from '../results/new-files.ts';
import { type Announced, EXCLUSIONS, reasonOf } from '../results/reasons.ts';
import { currentTargets } from '../results/routes.ts';
import {
  type DescribedRequest,
  explainRules,
  REQUEST_OPTIONS,
  REQUEST_PARAMS,
  type RulesFinding,
} from '../results/rules.ts';
import { explainForecast, replicatorStatus } from './actor-queries.ts';
import { openAnnouncements } from './announce.ts';
import { method } from './method.ts';

/** Forecasts and weights are integers, thousandths. */
const MILLI = 1_000;

const step = v.object({
  step: choice(
    ['rules', 'demand', 'proposals', 'decision', 'plan', 'transfer', 'purge', 'serving', 'accuracy'],
    'Stage of the epoch',
  ),
  verdict: text('Outcome of the stage, in a sentence'),
  code: nullable(text('Coded reason')),
  at: nullable(instant('When it happened')),
  facts: v.pipe(
    v.record(v.string(), v.nullable(v.union([v.string(), v.number(), v.boolean()]))),
    v.description('Figures of the stage'),
  ),
});
type Step = v.InferOutput<typeof step>;

interface State {
  readonly isHeld: boolean;
  /** Whether this PoP is in no cluster. */
  readonly isAlone: boolean;
}

interface Needs extends Naming {
  readonly routing: { readonly current: Routing };
  readonly store: Pick<Store, 'replicas' | 'utility'>;
  readonly actors: Pick<Actors, 'announcer' | 'forecaster' | 'replicator'>;
  readonly edge: {
    readonly core: Pick<EdgeCore, 'seen' | 'clients'>;
    readonly premieres: Pick<Premieres, 'isFresh' | 'startOf'>;
    readonly fills: { readonly cacheability: Pick<Cacheability, 'whyUncacheable'> };
  };
  readonly releases: Pick<PreloadCommands, 'keeping'>;
  readonly identity: Identity;
  readonly demand: DemandClock;
  readonly clock: Clock;
}

export const explain = method({
  summary: 'Explain why a resource is or is not stored here',
  rights: 'operator',
  params: v.strictObject({ resource, ...REQUEST_PARAMS }),
  result: v.object({
    ...named,
    here: boolean('Whether this PoP stores the resource'),
    answer: text('Reason, in a sentence'),
    steps: list(step, 'Stages in the order of an epoch'),
  }),
  command: {
    section: 'content',
    usage: '<RESOURCE>',
    options: REQUEST_OPTIONS,
    verbose: 'Also show the figures of each step, the utility, and what each PoP expects',
  },

  async run({ resource: wanted, ...request }, daemon: Needs) {
    const { store, names, actors, identity } = daemon;
    const { key16, key, site } = resourceOf(daemon, wanted);
    if (key !== undefined && site !== undefined) names.learn(key16, { key, site });
    const [explanation, { result }] = await Promise.all([
      explainForecast(actors, key16),
      replicatorStatus(actors, key16),
    ]);
    const nameOf = (pop: PopId) => popName(daemon, pop);
    const targets = explanation.targets.map((one) =>
      currentTargets(daemon.routing.current, one, identity.self),
    );
    const replicas = await store.replicas.load(key16);
    const [held] = replicas;
    const keeping = await daemon.releases.keeping(replicas.map(({ id }) => id));
    const [release] = keeping.sort((a, b) => b.until - a.until);
    const standing = held ? standingOf(store.replicas.validity(held)) : 'gone';
    const isExpired = standing === 'valid' && !(await daemon.edge.premieres.isFresh(key16));
    const announcement = await announcementOf(daemon, key16);
    const newFile = store.utility.families.explain(key16);
    const rules = rulesFor(
      daemon,
      isKey16(wanted) ? key : wanted,
      request,
      daemon.edge.core.clients.countryOf,
    );
    const uncacheable = daemon.edge.fills.cacheability.whyUncacheable(key16);
    const state = { isHeld: held !== undefined, isAlone: !identity.membership };
    // An uncacheable response has no utility, and is never replicated.
    const utility =
      held || !(uncacheable || rules?.action) ? store.replicas.explainUtility(key16) : undefined;
    return {
      ...keysOf(daemon, key16),
      here: standing !== 'gone',
      answer:
        release && standing !== 'gone'
          ? `the preload ${release.id} keeps it until ${formatInstant(release.until)}`
          : reasonOf({
              ...explanation,
              targets,
              source: standing === 'gone' ? undefined : held?.source,
              result,
              obstacle: utility?.obstacle,
              isExpired,
              announcement,
              index: newFile?.rates && newFile.index,
              action: rules?.action,
              uncacheable,
              failure:
                key &&
                site &&
                daemon.edge.core.seen.top.failureOf(site, shownUrl(key), daemon.clock.monotonic()),
              isAlone: state.isAlone,
              unkeyed: [...new Set(replicas.flatMap(({ headers }) => unkeyedIn(headers)))],
              hasQuery: keysOf(daemon, key16).key.includes('?'),
            }),
      steps: [
        ...(rules ? [stepOf('rules', rules.verdict, rules.facts)] : []),
        demandStep(explanation.demand, nameOf),
        ...(announcement ? [stepOf('demand', announcement.text, {}, { at: announcement.at })] : []),
        ...(newFile ? newFileSteps(newFile, daemon.demand.now()) : []),
        ...forecastSteps(explanation.forecasts),
        ...decisionSteps(explanation, state, nameOf),
        ...targetSteps(targets, identity.self, nameOf),
        ...utilitySteps(utility, state, store.utility.fetchTimes.of(site ?? held?.site ?? ('' as SiteId))),
        ...transferSteps(result),
        ...(held
          ? [servingStep(held, isExpired ? 'expired' : standing, store.replicas.catalogue.storedSlices(held))]
          : []),
      ],
    };
  },

  print({ key, key16, here, answer, steps }, isVerbose = false) {
    const head = fields([
      ['reason', answer],
      ['resource', key],
      ['here', here],
      ...(isVerbose ? [['key16', key16] as const] : []),
    ]);
    // The decision sums up what each PoP expects, and a utility means something only beside others.
    const shown = steps.filter(
      ({ facts }) => isVerbose || !('weight' in facts || 'requestsPerHour' in facts),
    );
    return `${head}\n\n${shown.map((one) => formatStep(one, isVerbose)).join('\n')}`;
  },
});

function formatStep({ step: stage, verdict, code, at, facts }: Step, isVerbose: boolean): string {
  const when = at === null || !isVerbose ? '' : `, ${formatInstant(at)}`;
  // The facts of the rules are the settings that apply.
  const figures = Object.entries(isVerbose || stage === 'rules' ? facts : {}).map(
    ([name, value]) => `    ${name}: ${typeof value === 'number' ? decimal(value) : (value ?? '-')}`,
  );
  const title = stage === 'proposals' ? 'forecast' : stage;
  const head = `${title}${when}: ${verdict}${code === null ? '' : ` [${code}]`}`;
  return [head, ...figures].map(printable).join('\n');
}

/** Returns the earliest announcement of a resource, or of a stored playlist to whose start it belongs. */
async function announcementOf(daemon: Needs, key16: Key16): Promise<Announced | undefined> {
  for (const { key16: announced, at } of await openAnnouncements(daemon)) {
    const [playlist, ...parts] = announced === key16 ? [] : await daemon.edge.premieres.startOf(announced);
    if (announced !== key16 && !parts.some((part) => part.key16 === key16)) continue;
    const hasBegun = daemon.demand.now() >= at - LEAD_MS;
    const what = playlist ? `it belongs to the start of ${playlist.key}, which is` : 'it is';
    const begins = `replication ${hasBegun ? 'began' : 'begins'} at ${formatInstant(at - LEAD_MS)}`;
    return { at, hasBegun, text: `${what} announced for ${formatInstant(at)}, and ${begins}` };
  }
  return undefined;
}

/** Returns undefined if the URL is unknown, or if its site has no rules. */
function rulesFor(
  { sites }: Naming,
  url: string | undefined,
  request: DescribedRequest,
  countryOf: CountryOf | undefined,
): RulesFinding | undefined {
  if (url === undefined) return undefined;
  const { host, target } = splitUrl(url);
  const site = sites.ofHost(host);
  return site && rulesOf(site).length > 0 ? explainRules(site, host, target, request, countryOf) : undefined;
}

const stepOf = (
  stage: Step['step'],
  verdict: string,
  facts: Step['facts'] = {},
  { code = null, at = null }: Partial<Pick<Step, 'code' | 'at'>> = {},
): Step => ({ step: stage, verdict, code, at, facts });

function demandStep(demand: ForecastExplanation['demand'], nameOf: (pop: PopId) => string): Step {
  if (!demand) {
    const verdict = 'no PoP has reported a request for it; PoPs report once per epoch';
    return stepOf('demand', verdict, {}, { code: 'RESOURCE_UNKNOWN' });
  }
  const { requests, clients, size, regions, pops } = demand;
  const where = pops.map(nameOf).join(', ');
  const verdict = `${counted(requests, 'request')} from about ${counted(clients, 'client network')} at ${where}`;
  const byRegion = Object.fromEntries(regions.map((one) => [`requests in ${one.region}`, one.requests]));
  const at = Math.floor(Math.max(0, ...regions.map(({ last }) => last)));
  return stepOf('demand', verdict, { requests, clients, bytes: size, ...byRegion }, { at });
}

const newFileSteps = (file: NewFileExplanation, now: number): Step[] =>
  newFileStory(file, now).map((verdict, line) =>
    line === 0
      ? stepOf('demand', verdict, { index: file.index }, { at: Math.floor(1_000 * file.at) })
      : stepOf('proposals', verdict),
  );

const forecastSteps = (forecasts: ForecastExplanation['forecasts']): Step[] =>
  forecasts.map(({ region, model, next, mean, upper }) =>
    stepOf('proposals', `${(mean / MILLI).toFixed(1)} requests expected from ${region} (${model})`, {
      region,
      model,
      nextWindow: next / MILLI,
      horizonMean: mean / MILLI,
      horizonUpper: upper / MILLI,
    }),
  );

function decisionSteps(
  { decided, planned }: ForecastExplanation,
  { isAlone }: State,
  nameOf: (pop: PopId) => string,
): Step[] {
  const at = planned.madeAt || null;
  if (decided) return [...proposalSteps(decided, nameOf), ...agreedSteps(decided, planned, at, isAlone)];
  const verdict = `planned from forecasts of this PoP${isAlone ? '' : ': the cluster has decided nothing yet'}`;
  return [stepOf('decision', verdict, { epoch: planned.epoch }, { at })];
}

/** The proposal of each PoP. */
const proposalSteps = ({ proposals }: DecidedResource, nameOf: (pop: PopId) => string): Step[] =>
  proposals.map(({ pop, weight, resources, regions }) => {
    const facts: Step['facts'] = { pop: nameOf(pop), weight: weight / MILLI, resources };
    for (const { region, next, mean } of regions ?? []) {
      facts[`next window in ${region}`] = next / MILLI;
      facts[`horizon mean in ${region}`] = mean / MILLI;
    }
    const proposed = regions
      ?.map(({ region, mean }) => `${(mean / MILLI).toFixed(2)} requests from ${region}`)
      .join(', ');
    const verdict =
      proposed === undefined
        ? `${nameOf(pop)} has sent no new forecast for it`
        : `${nameOf(pop)} expects ${proposed}`;
    return stepOf('proposals', verdict, facts);
  });

/** The decided requests for each region. */
function agreedSteps(
  { height, hash, agreed }: DecidedResource,
  { basis }: PlanState,
  at: number | null,
  isAlone: boolean,
): Step[] {
  const use =
    basis === 'agreed' ? 'the plan follows from it' : 'the active plan follows from forecasts of this PoP';
  if (!agreed) {
    const verdict = `the latest forecast${isAlone ? '' : ' of the cluster'} does not include it; ${use}`;
    return [stepOf('decision', verdict, { height, hash }, { at })];
  }
  return agreed.regions.map(({ region, expected }) => {
    const requests = expected / MILLI;
    const verdict = `${isAlone ? 'this PoP expects' : 'the PoPs agree to expect'} ${requests.toFixed(1)} requests from ${region}; ${use}`;
    return stepOf('decision', verdict, { height, hash, region, expected: requests }, { at });
  });
}

/** The PoPs to which DNS sends the clients of each region. */
const targetSteps = (
  targets: ForecastExplanation['targets'],
  self: PopId,
  nameOf: (pop: PopId) => string,
): Step[] =>
  targets.map(({ region, pops, exclusion }) => {
    const [first, ...others] = pops.map(nameOf);
    const where = first === undefined ? 'no PoP can receive clients' : `clients are sent to ${first}`;
    const rest = others.length > 0 ? `; other targets: ${others.join(', ')}` : '';
    const own = exclusion ? `; not to this PoP, because ${EXCLUSIONS[exclusion]}` : '';
    const facts = { region, 'place of this PoP': pops.indexOf(self) + 1 || null };
    return stepOf('plan', `${region}: ${where}${rest}${own}`, facts, { code: exclusion ?? null });
  });

export const REPLICATION_REASONS: Readonly<Record<ReplicationKind, string>> = {
  companions: 'requests for related resources',
  parts: 'a page that refers to it',
  dependencies: 'a package that needs it',
  forecast: 'a forecast',
  handover: 'clients that move here from another PoP',
  trails: 'an earlier visit that a client repeats',
  segments: 'a stream that clients play',
  published: 'its appearance in an index',
  demand: 'demand at other PoPs',
  announcement: 'an announcement',
  burst: 'a burst at another PoP',
  purge: 'a purge, and the demand before it',
  join: 'demand in the cluster when the PoP joined',
};
const REFUSALS: Readonly<Record<ReplicationRefusal, string>> = {
  stored: 'it is already stored',
  unlikely: 'a request is too unlikely',
  'too-large': 'it would take more than a fifth of the storage',
  'not-worth-its-bytes': 'it would save too little time for its size',
};

/** The utility, compared with the last evicted response, and whether it justifies replication. */
function utilitySteps(
  explanation: UtilityExplanation | undefined,
  { isHeld, isAlone }: State,
  origin: SourceTimes,
): Step[] {
  if (!explanation) return [];
  const { requestsPerHour, savedMs, bytes, utility, lastEvicted, copy } = explanation;
  const product = `${figure(requestsPerHour)} requests per hour × ${Math.round(savedMs)} ms saved`;
  const evicted =
    lastEvicted === undefined
      ? 'nothing has been evicted yet'
      : `the last evicted response had a utility of ${perMiBHour(lastEvicted)}`;
  const verdict = `${product} ÷ ${formatBytes(bytes)} = ${perMiBHour(utility)} ms per MiB and hour; ${evicted}`;
  const facts = { requestsPerHour, savedMs, bytes };
  const steps = [stepOf('plan', verdict, facts), missStep(explanation.miss, isAlone, origin)];
  if (!copy || (isAlone && !isHeld && copy.kind === 'demand')) return steps;
  const { kind, refusal } = copy;
  const [chance, trust] = [figure(copy.chance), figure(copy.trust)];
  const reason = isAlone && kind === 'demand' ? 'earlier demand' : REPLICATION_REASONS[kind];
  const because = `because of ${reason} (chance ${chance}, trust ${trust})`;
  const outcome = refusal
    ? `not replicated ${because}: ${REFUSALS[refusal]}`
    : `${isHeld ? 'replicated' : 'qualifies for replication'} ${because}`;
  return [...steps, stepOf('plan', outcome, { chance, trust }, { code: refusal ?? null })];
}

/** States only what was measured. Until it has seen a body arrive, the estimate takes the origin's own time for distance. */
function missStep(
  { originMs, peerMs, source }: UtilityExplanation['miss'],
  isAlone: boolean,
  { firstByteMs }: SourceTimes,
): Step {
  const fromOrigin =
    firstByteMs === undefined
      ? 'this PoP has not measured the time of the origin yet'
      : `the origin has taken ${Math.round(firstByteMs)} ms to begin a response`;
  const winner = source === 'peer' ? 'that PoP' : 'the origin';
  const verdict =
    peerMs === undefined
      ? `${fromOrigin}${isAlone ? '' : '; no other PoP stores it'}`
      : `${fromOrigin}; a miss would take about ${Math.round(peerMs)} ms from the nearest PoP that stores it; by cost, ${winner} wins`;
  const facts = {
    originMs,
    measuredFirstByteMs: firstByteMs ?? null,
    ...(peerMs !== undefined && { peerMs }),
  };
  return stepOf('plan', verdict, facts);
}

/** Converts ms per byte and second. */
const perMiBHour = (utility: number): number => figure(utility * 3_600 * 2 ** 20);
/** Rounds an estimate to two digits. */
const figure = (value: number): number => Number(value.toPrecision(2));

function transferSteps(result: ReplicatorStatus['result']): Step[] {
  if (result === undefined) return [];
  if (result === 'mirrored') return [stepOf('transfer', 'replicated to this PoP')];
  return [stepOf('transfer', `the last replication to this PoP ended with ${result}`, {}, { code: result })];
}

const SERVING = {
  valid: 'served from this PoP',
  expired: 'expired; the next client waits for a revalidation, unless a stale response may be served',
  stale: 'served from this PoP after revalidation',
  gone: 'purged, or fetched under other rules',
} as const;

const servingStep = (
  { source, uses, version, content }: HeldReplica,
  standing: keyof typeof SERVING,
  slices: readonly boolean[],
): Step =>
  stepOf(
    'serving',
    SERVING[standing] +
      (slices.length > 0 ? `; ${slices.filter(Boolean).length} of ${slices.length} slices are stored` : ''),
    { source, uses, version: stampText(version), content },
  );

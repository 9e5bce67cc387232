import * as v from 'valibot';
import { MEASURE_MS, type Routing } from '../../../../actors/steering/router.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Transfers } from '../../../../protocol/core/ports/transfers.ts';
import { sleep } from '../../../../protocol/core/ports/waiting.ts';
import {
  ANSWER_TTL_SECONDS,
  CLIENTS_LEAVE_MS,
  type Drain,
  MAX_REASON_LENGTH,
} from '../../../../protocol/routing/drains.ts';
import type { RoutingTable } from '../../../../protocol/routing/table.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import type { Edge } from '../../../http/edge.ts';
import type { Network } from '../../../p2p/network/network.ts';
import { counted, printable } from '../../../platform/terminal.ts';
import { type DeliveryNeeds, deliver, delivery, deliveryTable } from '../results/delivery.ts';
import { drainLines, drainState, drainStateOf } from '../results/drain-state.ts';
import { boolean, count, integer, list, nullable, text } from '../results/fields.ts';
import { popName } from '../results/names.ts';
import { replicatorStatus } from './actor-queries.ts';
import { ASK_MS, method } from './method.ts';

const DAY_MS = 86_400_000;
/** Longest wait for the acknowledgments of other PoPs, real ms. */
const ACKNOWLEDGE_MS = 10_000;
const POLL_MS = 200;
/** Longest wait until the PoPs that get the clients have copied their files, real ms. */
const WARM_MS = 60_000;
/** Time after the last report of a request from which a PoP has no clients, real ms. It includes a whole measurement. */
const QUIET_MS = MEASURE_MS + 2_000;
/** Longest wait for that after the TTL, real ms. An outside DNS needs its health checks and its own TTL. */
const STRAGGLERS_MS = 300_000;

interface Needs extends DeliveryNeeds {
  readonly actors: Pick<Actors, 'notices' | 'replicator' | 'router'>;
  readonly routing: { readonly current: Routing };
  readonly edge: Pick<Edge, 'retireConnections' | 'unfinished' | 'children'>;
  readonly network: Network | undefined;
  readonly sites: Sites;
  readonly transfers: Transfers;
  table(): RoutingTable;
}

const pop = v.optional(text('Name or peer id of the PoP; this PoP by default'));

export const drain = method({
  summary: 'Remove a PoP from DNS and let its clients finish',
  rights: 'operator',
  params: v.strictObject({
    pop,
    forMs: v.optional(integer(1, 365 * DAY_MS, 'Time after which the drain ends by itself, ms')),
    reason: v.optional(
      v.pipe(v.string(), v.maxLength(MAX_REASON_LENGTH), v.description('Text for `status` and `peers`')),
    ),
    wait: v.optional(
      boolean('Whether to warm other PoPs first and wait for the last requests, responses and transfers'),
      true,
    ),
    timeoutMs: v.optional(integer(1, DAY_MS, 'Longest wait, ms'), 600_000),
  }),
  result: v.object({
    name: text('Name of the PoP'),
    drain: drainState,
    finished: boolean('Whether the call waited until the TTL had passed and the work in progress had ended'),
    responses: nullable(
      count('Connections with a response in progress after the TTL; null before, and for another PoP'),
    ),
    transfers: nullable(
      count('Transfers to or from other PoPs after the TTL; null before, and for another PoP'),
    ),
    stragglers: boolean('Whether requests still arrived when the wait for them ended'),
    lastResortFor: list(
      v.string(),
      'Sites for which DNS still returns the PoP, because no other is available',
    ),
    ...delivery,
  }),
  command: {
    section: 'pop',
    usage: '[POP]',
    subject: (params) => params.pop,
    options: {
      forMs: '--for <DURATION>',
      reason: '--reason <TEXT>',
      wait: '--no-wait',
      timeoutMs: '--timeout <DURATION>',
    },
    progress: ({ wait }) =>
      wait
        ? `warming other PoPs, waiting for the TTL of DNS (${ANSWER_TTL_SECONDS} s), then for requests, responses and transfers; Ctrl-C ends only the wait`
        : undefined,
    exit: ({ finished, complete }, { wait }) => (complete && (finished || !wait) ? 0 : 1),
  },

  async run(params, daemon: Needs, { signal }) {
    const { clock, drains, identity } = daemon;
    const target = findPop(daemon, params.pop);
    const name = popName(daemon, target);
    if (!drains.mayDrain(identity.self, target))
      throw new PresageError(
        'RPC_PARAMS',
        `one PoP can drain only a third of the cluster: run the command on ${name} or on another PoP`,
      );
    const deadline = clock.monotonic() + params.timeoutMs;
    // Warming and stragglers get only a part of the time that the TTL leaves, so that they cannot fail the command.
    const spareMs = Math.max(0, params.timeoutMs - CLIENTS_LEAVE_MS);
    if (params.wait && !drains.of(target))
      await warmOthers(daemon, target, Math.min(WARM_MS, spareMs / 4), signal);
    const next = drains.notices.next(target, 'drained', clock.now());
    // Repeating the command continues the drain, so the TTL does not start again.
    const { since: began, reason } = drains.of(target)?.body ?? next;
    const since = Math.min(began, next.since);
    const until = params.forMs === undefined ? null : next.since + params.forMs;
    const delivered = await announce(daemon, { ...next, since, until, reason: params.reason ?? reason });
    const keepWaiting = async () => {
      await sleep(clock, POLL_MS);
      return !signal.aborted && clock.monotonic() < deadline && drains.of(target) !== undefined;
    };
    const clientsLeaveAt = since + delivered.tookMs + CLIENTS_LEAVE_MS;
    const times = { clientsLeaveAt, stragglersMs: Math.min(STRAGGLERS_MS, 0.6 * spareMs) };
    const progress = params.wait ? await finish(daemon, target, times, keepWaiting) : UNFINISHED;
    return {
      name,
      drain: drainStateOf(daemon, target),
      ...progress,
      lastResortFor: lastResortFor(daemon, target),
      ...delivered,
    };
  },

  print(result) {
    const name = printable(result.name);
    if (!result.drain) return `${name} is no longer drained`;
    const warnings = result.lastResortFor.map(
      (site) => `warning: DNS still returns ${name} for the site ${site}, because no other PoP is available`,
    );
    if (result.stragglers)
      warnings.push(`warning: ${name} still gets requests: check your outside DNS, anycast or load balancer`);
    return [deliveryTable(result), ...drainLines([result]), progressText(result), ...warnings].join('\n');
  },
});

export const undrain = method({
  summary: 'Return a drained PoP to DNS',
  rights: 'operator',
  params: v.strictObject({ pop }),
  result: v.object({
    name: text('Name of the PoP'),
    wasDrained: boolean('Whether it was drained before the call'),
    ...delivery,
  }),
  command: {
    section: 'pop',
    usage: '[POP]',
    subject: (params) => params.pop,
    exit: ({ complete }) => (complete ? 0 : 1),
  },

  async run(params, daemon: Needs) {
    const { drains, clock } = daemon;
    const target = findPop(daemon, params.pop);
    const wasDrained = drains.of(target) !== undefined;
    const delivered = await announce(daemon, drains.notices.next(target, 'serving', clock.now()));
    return { name: popName(daemon, target), wasDrained, ...delivered };
  },

  print: (result) =>
    `${deliveryTable(result)}\n${printable(result.name)} ${result.wasDrained ? 'is no longer' : 'was not'} drained`,
});

/** Throws `RPC_PARAMS` unless exactly one PoP has this name or id. */
function findPop({ identity, census, nameOf }: Needs, name: string | undefined): PopId {
  if (name === undefined) return identity.self;
  const [found, another] = [identity.self, ...census.others()].filter(
    (id) => id === name || nameOf(id) === name,
  );
  if (!found) throw new PresageError('RPC_PARAMS', `no PoP is called ${name}: see \`presage peers\``);
  if (another) throw new PresageError('RPC_PARAMS', `several PoPs are called ${name}: give the peer id`);
  return found;
}

async function announce(daemon: Needs, body: Drain) {
  const request = { kind: daemon.drains.notices.name, bodies: [body] };
  return (await deliver(daemon, [request], { wait: true, timeoutMs: ACKNOWLEDGE_MS })).delivery;
}

async function warmOthers(
  { actors, clock }: Needs,
  pop: PopId,
  limitMs: number,
  signal: AbortSignal,
): Promise<void> {
  const until = clock.monotonic() + limitMs;
  const areWarm = () =>
    actors.router.ask<boolean>((reply) => ({ type: 'leaving', pop, reply }), ASK_MS).catch(() => false);
  while (clock.monotonic() < until && !signal.aborted && !(await areWarm())) await sleep(clock, POLL_MS);
}

interface Progress {
  readonly stragglers: boolean;
  readonly finished: boolean;
  readonly responses: number | null;
  readonly transfers: number | null;
}

const UNFINISHED: Progress = { stragglers: false, finished: false, responses: null, transfers: null };

/** Waits until `clientsLeaveAt`, Unix ms, then until requests cease, and then for the work that this PoP has in progress. */
async function finish(
  daemon: Needs,
  target: PopId,
  { clientsLeaveAt, stragglersMs }: Record<'clientsLeaveAt' | 'stragglersMs', number>,
  keepWaiting: () => Promise<boolean>,
): Promise<Progress> {
  const { actors, clock, edge, identity } = daemon;
  while (clock.now() < clientsLeaveAt) if (!(await keepWaiting())) return UNFINISHED;
  if (target === identity.self) edge.retireConnections();
  const until = clock.monotonic() + stragglersMs;
  const hasClients = () =>
    clock.monotonic() - (daemon.routing.current.members.get(target)?.requestedAt ?? -QUIET_MS) < QUIET_MS;
  while (hasClients() && clock.monotonic() < until) if (!(await keepWaiting())) return UNFINISHED;
  const stragglers = hasClients();
  if (target !== identity.self) return { ...UNFINISHED, stragglers, finished: true };
  // Connections that an outside DNS has caused since the TTL.
  edge.retireConnections();
  for (;;) {
    const replicator = await replicatorStatus(actors);
    const transfers =
      replicator.active + (await daemon.transfers.receivers()) + (edge.children?.unfinished ?? 0);
    const responses = await edge.unfinished();
    const finished = responses + transfers === 0;
    if (finished || !(await keepWaiting())) return { stragglers, finished, responses, transfers };
  }
}

function lastResortFor({ sites, table, drains, identity }: Needs, target: PopId): string[] {
  return sites.all.flatMap(({ id: site }) => {
    const usable = table().choose(identity.region, { site });
    return usable.some(({ id }) => id === target) && usable.every(({ id }) => drains.isAvoided(id))
      ? [site]
      : [];
  });
}

function progressText({ finished, responses, transfers }: Progress): string {
  if (responses === null) {
    return finished
      ? 'the TTL has passed; to wait for its responses too, run `presage drain` on that PoP'
      : `clients may arrive until the TTL of ${ANSWER_TTL_SECONDS} s has passed`;
  }
  return finished
    ? 'the TTL has passed, and all responses and transfers have finished'
    : `still in progress: ${counted(responses, 'response')}, ${counted(transfers ?? 0, 'transfer')}; repeat the command to wait longer`;
}

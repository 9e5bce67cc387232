import * as v from 'valibot';
import type { ActorContext, ActorReply, Behavior } from '../../../actors/kernel/actor.ts';
import { subscribe } from '../../../actors/kernel/gossip.ts';
import { begin, type Steps, wait } from '../../../actors/kernel/steps.ts';
import { popReport, REPORT_TOPIC } from '../../../protocol/admin/monitoring/messages.ts';
import { type ByteTotals, TrafficHistory } from '../../../protocol/admin/monitoring/traffic-history.ts';
import { FULL_MESH } from '../../../protocol/cluster/membership/topology.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { HistoryResult } from '../rpc/methods/history.ts';
import type { Reported } from '../rpc/results/clients.ts';
import type { ClusterHealth } from '../rpc/results/cluster-health.ts';
import { popName } from '../rpc/results/names.ts';
import { Archive } from './archive.ts';
import type { GainReporter } from './gain.ts';
import { CURRENT_INTERVALS, MonitoredPops } from './members.ts';
import type { MonitorParts } from './parts.ts';
import { linkProblems, type MonitoredPopState, popStates } from './pops.ts';
import { clusterProblems, recentReturns } from './problems.ts';
import type { ReplicationLog } from './replication-log.ts';
import { onOwnClock, Reporter, reportedProblems } from './reporter.ts';
import type { SiteReporter } from './site-reporter.ts';

/** Interval between two reports, real ms. It grows with the cluster, so that a PoP receives at most 5 per second. */
const INTERVAL_MS = 5_000;
const INTERVAL_PER_POP_MS = 200;
const FIRST_REPORT_MS = 2_000;
const RECENT_MS = 15 * 60_000;
const HOUR_MS = 60 * 60_000;

export type OwnHealth = Parameters<typeof reportedProblems>[0];

export interface MonitorSurvey {
  readonly pops: MonitoredPopState[];
  /** The requests of the last `RECENT_MS`. */
  readonly requests: ReturnType<TrafficHistory['requests']>;
  readonly sums: ReturnType<TrafficHistory['sums']>;
  readonly lastHour: ByteTotals;
}

export type RecorderMessage =
  | { readonly type: 'survey'; readonly reply: ActorReply<MonitorSurvey> }
  | {
      readonly type: 'history';
      readonly pop: string | undefined;
      readonly spanMs: number;
      readonly reply: ActorReply<HistoryResult>;
    };

/** Public messages, and the private ones that only the actor itself can send. */
export type RecorderInput =
  | RecorderMessage
  | { readonly type: 'peer'; readonly pop: PopId; readonly isUp: boolean }
  | { readonly type: 'round' };

/** Gossips the report of this PoP and records those of all others, so that the history of a lost PoP stays available. */
export class Recorder implements Behavior<RecorderInput> {
  readonly #parts: MonitorParts;
  readonly #context: ActorContext<RecorderInput>;
  readonly #archive: Archive;
  readonly #reporter: Reporter;
  readonly #replications: ReplicationLog;
  readonly #sites: SiteReporter;
  readonly #gains: GainReporter;
  readonly #members: MonitoredPops;
  readonly #removed: PopId[] = [];
  readonly #loaded: Promise<void>;
  readonly #unwatch: () => void;
  #history = new TrafficHistory();
  #recordedAt: number;
  #saving: Promise<unknown> | undefined;

  constructor(
    parts: MonitorParts,
    copies: ReplicationLog,
    sites: SiteReporter,
    gains: GainReporter,
    context: ActorContext<RecorderInput>,
  ) {
    const { clock, events, gossip, peers, store } = parts;
    this.#parts = parts;
    this.#context = context;
    this.#archive = new Archive(store.database);
    this.#reporter = new Reporter(parts);
    this.#replications = copies;
    this.#sites = sites;
    this.#gains = gains;
    this.#members = new MonitoredPops((pop, member) => {
      if (member)
        events.emit('peer', { pop, name: popName(parts, pop), state: member.isUp ? 'back' : 'lost' });
      else this.#removed.push(pop);
    });
    this.#recordedAt = clock.now();
    subscribe(context, gossip, REPORT_TOPIC, (author, report) => {
      if (report.at !== undefined) parts.clocks.reported(author, report.at);
      this.#members.reported(author, onOwnClock(report, clock.now()), clock.now(), this.#intervalMs);
      return { verdict: 'accept' };
    });
    this.#unwatch = peers.watch((pop, isUp) => context.send({ type: 'peer', pop, isUp }));
    // The daemon serves clients while the history loads.
    this.#loaded = begin(context, this.#attempt(this.#load()));
    context.pipe(this.#loaded, () => context.schedule(FIRST_REPORT_MS, { type: 'round' }));
  }

  receive(message: RecorderInput): void {
    switch (message.type) {
      case 'survey':
        this.#context.pipe(this.#loaded, () => message.reply.ok(this.#survey()));
        break;
      case 'history':
        this.#context.pipe(this.#loaded, () =>
          message.reply.ok(this.#history.read(message.pop, message.spanMs, this.#recordedAt)),
        );
        break;
      case 'peer':
        // In a larger cluster, connections also close when PoPs choose other neighbors.
        if (!message.isUp && this.#members.all.size <= FULL_MESH) this.#members.disconnected(message.pop);
        this.#updateMembers();
        break;
      case 'round':
        void begin(this.#context, this.#round());
        break;
      default:
        message satisfies never;
    }
  }

  async stop(): Promise<void> {
    await Promise.allSettled([this.#saving]);
    await Promise.allSettled([this.#gains.save()]);
  }

  release(): void {
    this.#unwatch();
  }

  /** Returns when a PoP was first seen, was lost or came back, Unix ms. */
  since(pop: PopId): number | undefined {
    return this.#members.all.get(pop)?.since;
  }

  peerProblems(): Reported[] {
    const { clock, peers } = this.#parts;
    return [...this.#members.all].flatMap(([pop, { report, currentUntil }]) =>
      report && pop !== peers.self && clock.now() < currentUntil
        ? [{ name: popName(this.#parts, pop), problems: report.problems }]
        : [],
    );
  }

  /** Returns the state of all PoPs, with `own` in the place of this PoP's last report, which may be seconds old. */
  health(own: OwnHealth): ClusterHealth {
    const { identity } = this.#parts;
    const problems = [...own.problems, ...linkProblems(this.#parts, this.#members.all)];
    const pops = popStates(this.#parts, this.#members.all, this.#hasDnsClients).map((pop) =>
      pop.id === identity.self && pop.report
        ? {
            ...pop,
            report: { ...pop.report, problems: reportedProblems({ ...own, problems }, pop.report.problems) },
          }
        : pop,
    );
    return {
      problems: clusterProblems(pops, identity.name, own.now).filter(
        ({ severity }) => severity !== 'failing',
      ),
      returns: recentReturns(pops, own.now),
    };
  }

  get #hasDnsClients(): boolean {
    return this.#history.sums(HOUR_MS, this.#recordedAt)(undefined).dnsQueries > 0;
  }

  get #intervalMs(): number {
    return Math.max(INTERVAL_MS, INTERVAL_PER_POP_MS * (this.#parts.network?.known().length ?? 0));
  }

  get #maxWaitMs(): number {
    return CURRENT_INTERVALS * this.#intervalMs;
  }

  /** A failed step only leaves a gap in the record. */
  *#attempt(steps: Steps): Steps {
    try {
      yield* steps;
    } catch (error) {
      this.#context.metrics.count('errors_total', { code: codeOf(error) });
      this.#context.log.debug('monitoring failed', { error });
    }
  }

  *#load(): Steps {
    const upUntil = this.#parts.clock.now() + this.#maxWaitMs;
    const stored = this.#archive.loadMembers()[Symbol.asyncIterator]();
    for (let next = yield* wait(stored.next()); !next.done; next = yield* wait(stored.next()))
      this.#members.add(...next.value, upUntil);
    this.#updateMembers();
    this.#history = yield* wait(this.#archive.loadHistory());
    yield* wait(this.#sites.restore(this.#archive.loadSites()));
  }

  #survey(): MonitorSurvey {
    this.#updateMembers();
    return {
      pops: popStates(this.#parts, this.#members.all, this.#hasDnsClients),
      requests: this.#history.requests(RECENT_MS, this.#recordedAt),
      sums: this.#history.sums(RECENT_MS, this.#recordedAt),
      lastHour: this.#history.totals(undefined, HOUR_MS, this.#recordedAt),
    };
  }

  #updateMembers(): void {
    const { census, clock, network, peers } = this.#parts;
    const known = new Set([peers.self, ...census.others()]);
    const connected = new Set([...known].filter((pop) => pop === peers.self || network?.isLinked(pop)));
    this.#members.update(known, connected, Math.floor(clock.now()), this.#maxWaitMs);
  }

  *#round(): Steps {
    this.#updateMembers();
    yield* this.#attempt(this.#report());
    yield* this.#attempt(this.#record());
    this.#context.schedule(this.#intervalMs, { type: 'round' });
  }

  *#report(): Steps {
    const { clock, gossip, peers } = this.#parts;
    const report = yield* wait(
      this.#reporter.next(this.#replications.bursts(), [...linkProblems(this.#parts, this.#members.all)]),
    );
    this.#members.reported(peers.self, report, clock.now(), this.#intervalMs);
    // Peers would penalize this PoP for a report that they reject, so it is validated first.
    yield* wait(gossip.publish(REPORT_TOPIC, v.parse(popReport, report)));
  }

  /** Adds the current rates to the history, and saves it. */
  *#record(): Steps {
    const now = this.#parts.clock.now();
    const taken = [...this.#members.takeRates(now)];
    const rates = new Map(taken.map(([pop, figures]) => [popName(this.#parts, pop), figures]));
    // The clock may have jumped.
    const buckets = this.#history.add(Math.max(this.#recordedAt, now - this.#maxWaitMs), now, rates);
    this.#recordedAt = now;
    this.#saving = Promise.all([
      this.#archive.save(buckets, this.#sites.takeChanged(), this.#members.all, this.#removed.splice(0)),
      this.#gains.save(),
    ]);
    yield* wait(this.#saving);
  }
}

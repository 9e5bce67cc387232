import type { Config } from '../../../node/config/config.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import { SHIPPED } from '../../support/shipped.ts';
import { CoalescingClock, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork } from '../world/network.ts';
import { keysOf, VirtualOrigin } from '../world/origin.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop, type SimulatedPopOptions } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { BoundsChecker } from './checkers/bounds.ts';
import { BudgetChecker } from './checkers/budgets.ts';
import { CatalogueChecker } from './checkers/catalogues.ts';
import { ConsensusChecker } from './checkers/consensus.ts';
import { ContentChecker } from './checkers/content.ts';
import { DemandChecker } from './checkers/demand.ts';
import { DurableChecker } from './checkers/durable.ts';
import { PeerChecker } from './checkers/peers.ts';
import { PlanChecker } from './checkers/plans.ts';
import { ProgressChecker } from './checkers/progress.ts';
import { ReplicaChecker } from './checkers/replicas.ts';
import { StaleChecker } from './checkers/stale.ts';
import { type Draw, draw, type Fault } from './draw.ts';
import type { Scene } from './facts.ts';
import { FaultInjector } from './faults.ts';
import { lyingPop } from './lying-pop.ts';
import { charterOf, credentialsOf, key16In, readRevocations } from './operator.ts';
import type { Mutation } from './sabotage.ts';
import { Watch } from './watch.ts';
import { Workload } from './workload.ts';

/** Virtual ms after the last fault within which the cluster must converge. */
const CONVERGENCE_MS = 180_000;
/** Interval between periodic checks, virtual ms. */
const SAMPLE_MS = 500;
/** Time allowed for the final client requests, virtual ms. */
const LAST_MS = 3_000;
/**
 * Time allowed for the catalogues of an idle cluster to converge after a lost call, virtual ms. `REST_PEER_MS` is added
 * for each connection of the best-connected PoP.
 */
const REST_MS = 20_000;
const REST_PEER_MS = 2_500;

/** Returns the table `storage` for a budget. */
const storageOf = (budget: number): Config['storage'] =>
  budget === SHIPPED.storage.budget
    ? SHIPPED.storage
    : { ...SHIPPED.storage, budget, memory: budget / 4, maxObject: 4 << 20, objects: 10_000 };
/** Upper bound on any honest forecast of these workloads, thousandths of a request. */
const DEMAND_MAX = 950_000;

export interface ScenarioOptions {
  readonly seed: number;
  readonly pops?: number;
  /** Drawn from the seed if absent. */
  readonly faults?: ReadonlySet<Fault>;
  /** A deliberate bug that a checker must detect. */
  readonly mutation?: Mutation | undefined;
  /** Keeps 2,000 log lines per PoP instead of 20. */
  readonly verbose?: boolean;
}

export interface Outcome {
  readonly seed: number;
  readonly pops: number;
  readonly liars: number;
  readonly faults: readonly Fault[];
  /** The violated invariant, if any. */
  readonly broken: string | undefined;
  readonly heights: number;
  /** Time from the last fault to convergence, virtual ms. */
  readonly convergedMs: number;
  readonly messages: number;
  readonly crashes: number;
  /** Number of distinct plans. */
  readonly plans: number;
  readonly mirroredBytes: number;
  readonly counts: Readonly<Record<string, number>>;
  /** Hash of the history, which must be the same for the same seed. */
  readonly trace: string;
}

/** One history of a whole cluster, determined by its seed: a period with faults, then one without. */
export class Scenario {
  readonly #options: ScenarioOptions;
  readonly #drawn: Draw;
  readonly #draws: SeededDraws;
  readonly #clock = new VirtualClock();
  readonly #network: ClusterNetwork;
  readonly #pops: SimulatedPop[];
  readonly #watch: Watch;
  readonly #workload: Workload;
  readonly #faults: FaultInjector;
  readonly #agreement: ConsensusChecker;
  readonly #plans = new PlanChecker();
  readonly #budgets: BudgetChecker;
  #crashes = 0;

  constructor(options: ScenarioOptions) {
    this.#options = options;
    const draws = new SeededDraws(options.seed);
    const asDrawn = draw(draws, options);
    const drawn = { ...asDrawn, ...options.mutation?.redraw?.(asDrawn) };
    this.#drawn = drawn;
    this.#draws = draws;
    const clock = this.#clock;
    const { resources } = drawn;
    const origin = new VirtualOrigin(clock, resources, draws.apart().random, drawn.origin);
    const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, drawn.network);
    const byId = (id: string) => this.#pops.find((pop) => pop.id === id && !drawn.liars.has(pop.index));
    this.#network = new ClusterNetwork(links, {
      clock,
      random: draws.apart().random,
      revocations: { read: readRevocations },
      tap: {
        calledStalled: (call) => this.#watch.tell('calledStalled', call),
        disconnected: (by, at, slots) => this.#watch.tell('disconnected', by, at, slots),
        replied: (from, _to, protocol, reply) => {
          const pop = protocol === 'notices' && byId(from);
          if (pop) this.#watch.replied(pop, reply);
        },
        rejected: (by, author, topic, code) => {
          const [pop, other] = [byId(author), byId(by)];
          if (pop && other) this.#watch.tell('rejected', pop, other, topic, code);
        },
      },
    });
    const charter = charterOf(drawn.epochMs, drawn.speed);
    const named = new Map(resources.map(({ key }) => [key, key16In(charter, key)]));
    const scene = () => this.#scene();
    this.#agreement = new ConsensusChecker(drawn.pops);
    this.#budgets = new BudgetChecker(
      { diskBytes: drawn.storageBytes, bytesPerSecond: drawn.bytesPerSecond },
      scene,
    );
    this.#watch = new Watch(
      [
        this.#agreement,
        this.#plans,
        new DemandChecker(() => resources.flatMap(keysOf).map((key) => key16In(charter, key)), DEMAND_MAX),
        new ContentChecker(),
        new StaleChecker(scene),
        new DurableChecker(scene),
        new PeerChecker(drawn, () => clock.now),
        this.#budgets,
        new BoundsChecker(drawn.historyBytes),
        new ReplicaChecker(storageOf(drawn.storageBytes).memory),
        new ProgressChecker(this.#agreement),
        new CatalogueChecker(named),
      ],
      () => clock.now,
    );
    this.#pops = this.#build(draws.apart(), origin);
    const honest = this.#pops.filter(({ index }) => !drawn.liars.has(index));
    this.#workload = new Workload({
      drawn,
      clock,
      watch: this.#watch,
      draws: draws.apart(),
      pops: () => honest.filter((pop) => pop.running),
    });
    this.#faults = new FaultInjector({
      drawn,
      clock,
      origin,
      network: this.#network,
      pops: this.#pops,
      draws: draws.apart(),
      start: (pop) => this.#start(pop),
      crash: (pop) => this.#crash(pop),
      stop: (pop) => void pop.stop(),
    });
  }

  async run(): Promise<Outcome> {
    let convergedMs = 0;
    try {
      convergedMs = await this.#play();
    } catch (error) {
      this.#watch.broken ??= `crash: ${(error as Error).stack}`;
    }
    const { seed } = this.#options;
    const { pops, liars, faults } = this.#drawn;
    return {
      seed,
      pops,
      liars: liars.size,
      faults: [...faults],
      broken: this.#watch.broken,
      heights: this.#agreement.height,
      convergedMs,
      messages: this.#network.links.delivered,
      crashes: this.#crashes,
      plans: this.#plans.hashes.size,
      mirroredBytes: this.#budgets.bytes,
      counts: this.#watch.counts,
      trace: this.#watch.trace,
    };
  }

  /** Returns the recent log lines of all PoPs, for debugging a seed. */
  logs(): string {
    return this.#pops.map((pop) => `--- PoP ${pop.index} ${pop.id}\n${pop.log.lines.join('\n')}`).join('\n');
  }

  #build(draws: SeededDraws, origin: VirtualOrigin): SimulatedPop[] {
    const {
      pops,
      joiner,
      epochMs,
      speed,
      liars,
      wild,
      skews,
      storageBytes,
      bytesPerSecond,
      historyBytes,
      disk,
    } = this.#drawn;
    const { verify, audit, forgeries } = this.#drawn;
    const usual = charterOf(epochMs, speed, { verify });
    // "home" sends each miss through a peer, which gives liars and deliberate bugs the most chances to show.
    const usesHome = this.#options.seed % 3 === 0 || this.#options.mutation !== undefined;
    const charter = usesHome
      ? { ...usual, sites: usual.sites.map((site) => ({ ...site, shield: 'home' as const })) }
      : usual;
    const config = {
      ...SHIPPED,
      p2p: { ...SHIPPED.p2p, bootstrap: pops > 1 || joiner !== undefined ? ['simulated'] : [] },
      storage: storageOf(storageBytes),
      cluster: { ...SHIPPED.cluster, audit },
      mirror: { ...SHIPPED.mirror, bandwidth: bytesPerSecond },
      memory: { ...SHIPPED.memory, history: historyBytes },
    };
    const work = new SharedWork();
    const count = pops + (joiner === undefined ? 0 : 1);
    const side = Array.from({ length: count }, () => draws.between(0, 2));
    return credentialsOf(count, pops, charter).map((credentials, index) => {
      const lies = liars.has(index)
        ? lyingPop(index, draws.apart(), { size: pops, side, charter, work, wild, forgeries })
        : undefined;
      const pop = new SimulatedPop({
        index,
        credentials,
        config,
        clock: this.#clock,
        network: this.#network,
        origin,
        work,
        disk,
        speed,
        random: draws.apart().random,
        logLines: this.#options.verbose ? 2_000 : 20,
        lies: lies ?? this.#honestly(index),
        happened: (one, event) => this.#happened(one, event),
        synced: (one) => this.#faults.tear(one),
      });
      pop.skewMs = skews[index]!;
      this.#options.mutation?.build?.(pop, this.#network);
      return pop;
    });
  }

  #honestly(index: number): SimulatedPopOptions['lies'] {
    return {
      network: this.#options.mutation?.tampering,
      decided: (state, bytes) => this.#watch.tell('applied', this.#pops[index]!, state, bytes),
    };
  }

  #happened(pop: SimulatedPop, { type, data }: PopEvent): void {
    if (this.#drawn.liars.has(pop.index)) return;
    if (type === 'decision') {
      const { height, hash, stateHash, planHash, included, again } = data;
      this.#watch.decided(pop, { height, hash, stateHash, planHash, included, again });
    } else if (type === 'mirror') {
      this.#watch.tell('mirrored', pop, data.size, data.source);
    }
  }

  #start(pop: SimulatedPop): void {
    if (pop.up) return;
    this.#options.mutation?.start?.(pop);
    if (!this.#drawn.liars.has(pop.index)) this.#watch.tell('started', pop);
    const running = pop.start().then(() => {
      this.#options.mutation?.running?.(pop);
      if (pop.up && !this.#drawn.liars.has(pop.index)) this.#watch.tell('running', pop);
    });
    running.catch((error: unknown) => {
      // A full disk may prevent the start. An operator would then try again.
      if (!pop.diskFails)
        this.#watch.broken ??= `crash: PoP ${pop.index} did not start: ${(error as Error).stack}`;
      this.#crash(pop);
      this.#clock.after(1_000, () => this.#start(pop));
    });
  }

  #crash(pop: SimulatedPop): void {
    this.#crashes += 1;
    pop.crash();
  }

  async #play(): Promise<number> {
    const [drawn, clock, watch, draws] = [this.#drawn, this.#clock, this.#watch, this.#draws];
    for (const pop of this.#pops) {
      const late = pop.index === drawn.joiner ? drawn.hostileMs / 3 : drawn.faults.size > 0 ? 2_000 : 50;
      clock.after(draws.between(0, late), () => this.#start(pop));
    }
    this.#workload.start();
    if (drawn.faults.size > 0) this.#faults.begin();
    await this.#watched(drawn.hostileMs);
    this.#faults.end();
    const healedAt = clock.now;
    const open = () => this.#faults.pending ?? watch.open('unsettled', this.#scene());
    let left = open();
    let quiet = false;
    while (watch.broken === undefined && clock.now - healedAt < CONVERGENCE_MS) {
      await this.#watched(SAMPLE_MS);
      this.#faults.end();
      if (!quiet && clock.now - healedAt > drawn.epochMs) {
        this.#workload.quieten();
        quiet = true;
      }
      left = open();
      if (left === undefined && quiet) break;
    }
    const convergedMs = clock.now - healedAt;
    if (left !== undefined) watch.broken ??= `convergence: ${left}`;
    await this.#rest();
    return convergedMs;
  }

  /** Requests every resource once more from up to ten PoPs, then waits for the idle cluster to converge. */
  async #rest(): Promise<void> {
    const { members } = this.#scene();
    this.#workload.end();
    let waiting = 0;
    for (const pop of members.slice(0, 10))
      for (const resource of this.#drawn.resources) {
        waiting += 1;
        void this.#workload.ask(pop, resource).finally(() => {
          waiting -= 1;
        });
      }
    const last = this.#clock.now + LAST_MS;
    while (waiting > 0 && this.#watch.broken === undefined && this.#clock.now < last)
      await this.#watched(SAMPLE_MS);
    let left: string | undefined;
    const links = Math.max(0, ...members.map(({ running }) => running?.peers.connected().length ?? 0));
    const until = this.#clock.now + REST_MS + REST_PEER_MS * links;
    do {
      left = this.#watch.open('unsettledWhenIdle', this.#scene());
      if (left !== undefined) await this.#watched(SAMPLE_MS);
    } while (left !== undefined && this.#watch.broken === undefined && this.#clock.now < until);
    if (left !== undefined) this.#watch.broken ??= `rest: ${left}`;
  }

  async #watched(ms: number): Promise<void> {
    const [clock, watch] = [this.#clock, this.#watch];
    const end = clock.now + ms;
    while (clock.now < end && watch.broken === undefined) {
      await clock.runSettled(Math.min(SAMPLE_MS, end - clock.now), () => watch.broken !== undefined);
      watch.tell('sampled', this.#scene());
    }
  }

  #scene(): Scene {
    const { liars, resources, faults } = this.#drawn;
    const honest = this.#pops.filter(({ index }) => !liars.has(index));
    const { gone, unconfirmedLeaves, originFailed, disksFailed } = this.#faults;
    return {
      now: this.#clock.now,
      honest,
      resources,
      originFailed,
      disksFailed,
      comparable: liars.size === 0,
      faultless: faults.size === 0,
      members: honest.filter((pop) => !gone.has(pop)),
      rosterSize: this.#pops.length - gone.size,
      unconfirmedLeaves,
    };
  }
}

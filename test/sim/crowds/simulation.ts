import { hash } from 'node:crypto';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { loadConfig } from '../../../node/config/config.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { charterOf, credentialsOf, readRevocations, signedCharter } from '../cluster/operator.ts';
import { purgeAt, startAll, wiretap } from '../rules/cluster.ts';
import { CoalescingClock, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork, type Tampering } from '../world/network.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { misrelayed } from '../world/relays.ts';
import { pause, serversByUrl } from '../world/server.ts';
import { type Event, type History, newHistory } from './history.ts';
import { leftoversOf, watchFills } from './leftovers.ts';
import { Origins } from './origins.ts';
import {
  HOST,
  PAGES,
  type Plot,
  pathOf,
  SERVERS,
  type ServerName,
  type Setup,
  type Step,
  siteTableOf,
} from './plot.ts';
import { playVisit, type Stage } from './visitor.ts';

const EPOCH_MS = 30_000;
/** Time after which a request counts as stuck, ms. The slowest client needs hours for several files. */
const STUCK_MS = 12 * 3_600_000;
/** Time in which all that clients have left behind must end, ms. */
const REST_MS = 200_000;
/** The protocols between PoPs that carry bodies. */
const OF_BODIES = ['replica', 'chunk', 'shield'];

/** Plays a plot on simulated PoPs. The same plot always gives the same history. */
export const simulate = (plot: Plot): Promise<History> => new Simulation(plot).run();

function charterFor(setup: Setup, hasMoved: boolean): Charter {
  const { accessKeys, ...written } = readSite(siteTableOf(setup, hasMoved));
  const site = { ...written, secret: Uint8Array.from(hash('sha256', HOST, 'buffer')) };
  return { ...charterOf(EPOCH_MS, 1), version: hasMoved ? 2 : 1, sites: [site] };
}

class Simulation implements Stage {
  readonly history: History;
  readonly clock = new VirtualClock();
  readonly pops: readonly SimulatedPop[];
  readonly #origins: Origins;
  readonly #network: ClusterNetwork;
  readonly #crashes: PromiseWithResolvers<undefined>[];

  constructor(plot: Plot) {
    this.history = newHistory(plot);
    this.#origins = new Origins(this.history, this.clock);
    const draws = new SeededDraws(plot.seed);
    const { popMs } = plot.setup;
    const conditions = { loss: 0, duplicates: 0, stragglers: 0, minMs: popMs, maxMs: 1.2 * popMs };
    const links = new VirtualNetwork(new CoalescingClock(this.clock), draws.apart().random, conditions);
    const revocations = { read: readRevocations };
    this.#network = new ClusterNetwork(links, {
      clock: this.clock,
      random: draws.apart().random,
      revocations,
    });
    this.pops = this.#buildPops(draws);
    this.#crashes = this.pops.map(() => Promise.withResolvers());
  }

  now(): number {
    return this.#origins.now;
  }

  crashOf(pop: number): Promise<undefined> {
    return this.#crashes[pop]!.promise;
  }

  async run(): Promise<History> {
    const { history, clock, pops } = this;
    await startAll(pops, clock);
    for (const pop of pops) watchFills(pop);
    await this.#finish(this.#warmUp());
    history.fetches.length = 0;
    for (const bytes of [history.peerBytes, history.pulledBytes]) bytes.fill(0);
    for (const { metrics } of pops) metrics.values.clear();
    this.#origins.epoch = clock.now;

    await this.#finish(Promise.all(history.plot.steps.map((step) => this.#play(step))));
    const leftovers = () => pops.flatMap((pop) => leftoversOf(pop, Object.values(this.#origins.servers)));
    for (let ms = 0; ms < REST_MS && leftovers().length > 0; ms += 500) await clock.runSettled(500);
    history.leftovers.push(...leftovers());
    for (const pop of pops) {
      const peaks = [...pop.metrics.peaks].map(([name, peak]) => [`peak ${name}`, peak] as const);
      for (const [name, count] of [...pop.metrics.values, ...peaks])
        if (count > 0 && /^peak|_total/.test(name))
          history.counts.set(name, count + (history.counts.get(name) ?? 0));
      pop.crash();
    }
    return history;
  }

  /** Lets virtual time pass until `work` has ended, or is stuck. */
  async #finish(work: Promise<unknown>): Promise<void> {
    let hasEnded = false;
    const ended = work.finally(() => {
      hasEnded = true;
    });
    const timedOut = this.clock.runSettled(STUCK_MS, () => hasEnded);
    await Promise.race([ended, timedOut]);
    await timedOut;
  }

  /** Lets each PoP measure its way to the origin, and tell the others. */
  async #warmUp(): Promise<void> {
    for (const round of [1, 2, 3]) {
      // A request with a cookie goes directly, so a PoP learns from it whether it is cut off.
      const headers = round <= 2 ? ['cookie', 'a=1'] : [];
      const pathsAt = (pop: number) => {
        const path = pathOf(this.history.plot, PAGES, 1_000_000 * round + pop);
        return this.history.plot.setup.hasFolder ? [path, path.replace('pages', 'files')] : [path];
      };
      await Promise.all(
        this.pops.flatMap((pop) =>
          pathsAt(pop.index).map((path) => pop.request({ host: HOST, path, address: '10.9.9.9', headers })),
        ),
      );
      await pause(this.clock, 1_000);
    }
  }

  async #play(step: Step): Promise<unknown> {
    await pause(this.clock, step.atMs);
    if (step.type === 'visit')
      return Promise.all(Array.from({ length: step.clients }, (_, index) => playVisit(this, step, index)));
    const path = 'file' in step ? pathOf(this.history.plot, step.file, 0) : undefined;
    const event: Event = { action: step, path, start: this.now(), end: Number.POSITIVE_INFINITY };
    this.history.events.push(event);
    const crashed = step.type === 'write' || step.type === 'purge' ? [this.crashOf(step.pop)] : [];
    await Promise.race([this.#act(event, path ?? ''), ...crashed]);
    event.end = this.now();
    return undefined;
  }

  async #act(event: Event, path: string): Promise<void> {
    const { action } = event;
    if (action.type === 'change') return this.#origins.change(path, action.how, action.keepsValidator);
    if (action.type === 'outage') return pause(this.clock, action.ms);
    if (!('pop' in action)) return this.#origins.arm(event);
    const pop = this.pops[action.pop]!;
    if (action.type === 'shortage') return this.#lack(pop, action.ms);
    if (action.type === 'partition') return this.#isolate(pop, action.ms);
    if (!pop.running) return;
    if (action.type === 'move') return this.#move(pop);
    if (action.type === 'crash') return this.#crash(pop, action.ms);
    if (action.type === 'purge') {
      await purgeAt(pop, HOST, { path }, action.isSoft);
      event.isConfirmed = true;
      return;
    }
    const destination = `http://${HOST}${path.replace(/[^/]+$/, '')}`;
    const write =
      action.type === 'write' && action.isOfDirectory
        ? {
            method: 'MOVE',
            path: path.replace(/\d+\/[^/]+$/, 'staging/'),
            headers: ['destination', destination],
          }
        : { method: 'PUT', path, headers: ['content-length', '3'], body: 'new' };
    const response = await pop.request({ host: HOST, address: '10.9.9.9', ...write });
    event.isConfirmed = response?.status === 204;
  }

  #move(pop: SimulatedPop): void {
    const { plot } = this.history;
    for (const file of plot.files.keys())
      if (file !== PAGES) this.#origins.change(pathOf(plot, file, 0), 'move', true);
    const { charters } = pop.running!.operator;
    const charter = charterFor(plot.setup, true);
    if (this.pops.length > 1) charters.consider(signedCharter(charter));
    else {
      pop.credentials = { ...pop.credentials, charter: signedCharter(charter) };
      charters.replace(charter);
    }
  }

  async #isolate({ index }: SimulatedPop, ms: number): Promise<void> {
    const { links } = this.#network;
    links.partition(this.pops.map((pop) => Number(pop.index === index)));
    this.#network.cut();
    await pause(this.clock, ms);
    links.mend();
  }

  async #crash(pop: SimulatedPop, ms: number): Promise<void> {
    pop.crash();
    this.#crashes[pop.index]!.resolve(undefined);
    this.#crashes[pop.index] = Promise.withResolvers();
    await pause(this.clock, ms);
    await pop.start();
    watchFills(pop);
  }

  /** Takes so much that a PoP is just beyond a level of `docs/reference/load.md`. */
  async #lack({ machine, index }: SimulatedPop, ms: number): Promise<void> {
    const apply = () => {
      const lasting = this.history.events.flatMap(({ action, start }) =>
        action.type === 'shortage' && action.pop === index && this.now() < start + action.ms - 1
          ? [action.of]
          : [],
      );
      const share = lasting.includes('memory') ? 0.88 : lasting.includes('spare memory') ? 0.81 : 0;
      machine.ballast.bytes = share * machine.totalBytes;
      machine.ballast.files = lasting.includes('files') ? machine.filesLimit - 2_000 : 0;
      machine.turnMs = lasting.includes('processor') ? 50 : 0;
      machine.utilization = lasting.includes('processor') ? 1 : 0.1;
    };
    apply();
    await pause(this.clock, ms);
    apply();
  }

  #buildPops(draws: SeededDraws): SimulatedPop[] {
    const { clock, history } = this;
    const { setup } = history.plot;
    const { pops, chunkMs, budgetBytes, originConnections, audit, ownRequests, badRelay } = setup;
    const table = {
      http: { ...(originConnections && { originConnections }), ...(ownRequests && { ownRequests }) },
      storage: { ...(budgetBytes && { budget: budgetBytes, objects: 10_000 }) },
      memory: { ...(budgetBytes && { history: '8MiB' }) },
      cluster: { ...(audit !== undefined && { audit }) },
    };
    const base = loadConfig({ env: {}, cwd: '/', file: 'presage.toml', table });
    const config = { ...base, p2p: { ...base.p2p, bootstrap: pops > 1 ? ['simulated'] : [] } };
    const servers = Object.entries(this.#origins.servers).map(([name, server]) => [
      SERVERS[name as ServerName],
      server,
    ]);
    const tap = wiretap(({ protocol, bytes, to, isReply }) => {
      if (isReply && OF_BODIES.includes(protocol)) history.peerBytes[to]! += bytes.length;
      if (isReply && protocol === 'chunk') history.pulledBytes[to]! += bytes.length;
    });
    const bad = (how: 'lies' | 'crawls'): Tampering => ({
      ...tap,
      reply: (name, part, to, request) => tap.reply(name, misrelayed(how, name, part, request), to, request),
    });
    const work = new SharedWork();
    return credentialsOf(pops, pops, charterFor(setup, false)).map(
      (credentials, index) =>
        new SimulatedPop({
          index,
          credentials,
          config,
          clock,
          network: pops > 1 ? this.#network : undefined,
          origin: serversByUrl(Object.fromEntries(servers)),
          work,
          random: draws.apart().random,
          disk: { minMs: 1, maxMs: 4 },
          speed: 1,
          logLines: 0,
          chunkMs,
          lies: { network: index === badRelay?.pop ? bad(badRelay.how) : tap },
          happened: () => undefined,
        }),
    );
  }
}

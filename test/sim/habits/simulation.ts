import { createCipheriv } from 'node:crypto';
import { loadConfig } from '../../../node/config/config.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import {
  addressIn,
  charterOf,
  credentialsOf,
  key16In,
  REGIONS,
  readRevocations,
  STALE_HOST,
} from '../cluster/operator.ts';
import { purgeAt, startAll } from '../rules/cluster.ts';
import { CoalescingClock, EPOCH_MS, VirtualClock } from '../world/clock.ts';
import { PERFECT, VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork } from '../world/network.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';
import { pause, type Reply, type ServerRequest, VirtualServer } from '../world/server.ts';
import { DAY, type Habit, HOUR, type Incident, MINUTE, type Plot, popsOf, REGION_COUNT } from './plot.ts';

const MIB = 1 << 20;
const NOISE = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(
  Buffer.alloc(16 * MIB),
);
const MONITORED = { everyMs: 10 * MINUTE, ms: 4 * DAY };
const CRAWL_MS = 3 * HOUR;

/** How the clocks run. `speed` is the ratio of demand time to real time. */
export interface Pace {
  readonly speed: number;
  readonly epochMs: number;
}
/** An epoch covers ten minutes of demand. */
export const QUICK: Pace = { speed: 60, epochMs: 10_000 };
export const SHIPPED: Pace = { speed: 1, epochMs: 30_000 };

/** The first request of a peak. */
export interface Opening {
  readonly habit: Habit;
  /** Counts from 1. */
  readonly nth: number;
  readonly at: number;
  readonly pop: number;
  readonly isHit: boolean;
  /** The response's Cache-Status, and what the PoP knew just before. */
  readonly story: string;
}

export interface Outcome {
  readonly plot: Plot;
  readonly openings: Opening[];
  /** Fetches from the origin or a peer for an audience that should have been given up. */
  readonly late: { readonly path: string; readonly at: number }[];
  readonly origin: { requests: number; bytes: number };
}

export const simulate = (plot: Plot, pace = QUICK, hasForecasts = true): Promise<Outcome> =>
  new Simulation(plot, pace, hasForecasts).run();

class Simulation {
  readonly #outcome: Outcome;
  readonly #clock = new VirtualClock();
  readonly #speed: number;
  readonly #draws: SeededDraws;
  readonly #newPop: (index: number) => SimulatedPop;
  readonly #pops: SimulatedPop[];
  /** The virtual time of the first midnight. */
  readonly #zero: number;
  /** Resolves when no PoP is being restarted. An operator does one thing at a time. */
  #maintenance: Promise<unknown> = Promise.resolve();
  #deploys = 0;

  constructor(plot: Plot, { speed, epochMs }: Pace, hasForecasts: boolean) {
    const clock = this.#clock;
    const draws = new SeededDraws(plot.seed).apart();
    this.#outcome = { plot, openings: [], late: [], origin: { requests: 0, bytes: 0 } };
    [this.#speed, this.#draws] = [speed, draws];
    const dayMs = DAY / speed;
    this.#zero = dayMs * Math.ceil((EPOCH_MS + 60_000) / dayMs) - EPOCH_MS;
    const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, PERFECT);
    const revocations = { read: readRevocations };
    const network = new ClusterNetwork(links, { clock, random: draws.apart().random, revocations });
    const server = new VirtualServer(clock, (request) => this.#reply(request), { delayMs: 60 });
    const charter = { ...charterOf(epochMs, speed), horizonMs: 2 * HOUR };
    const credentials = credentialsOf(popsOf(plot), popsOf(plot), charter);
    const work = new SharedWork();
    this.#newPop = (index) =>
      new SimulatedPop({
        index,
        credentials: credentials[index]!,
        config: configOf(plot, index),
        clock,
        network,
        origin: { serverAt: () => server },
        work,
        random: draws.apart().random,
        disk: { minMs: 1, maxMs: 1 },
        speed,
        logLines: 0,
        lies: hasForecasts ? undefined : { view: (view) => ({ ...view, forecasts: [] }) },
        happened: (_, event) => this.#happened(event),
      });
    this.#pops = credentials.map((_, index) => this.#newPop(index));
  }

  get #now(): number {
    return (this.#clock.now - this.#zero) * this.#speed;
  }

  async run(): Promise<Outcome> {
    const { days, habits, incidents, hasFullStores } = this.#outcome.plot;
    await this.#clock.runSettled(this.#zero - 30_000);
    await startAll(this.#pops, this.#clock);
    const failure = Promise.withResolvers<never>();
    const work = [
      ...habits.map((habit) => this.#playHabit(habit)),
      ...incidents.map((incident) => this.#until(incident.at).then(() => this.#playIncident(incident))),
      ...(hasFullStores ? [this.#fillStores()] : []),
    ];
    Promise.all(work).catch(failure.reject);
    await Promise.race([this.#clock.runSettled((days * DAY - this.#now) / this.#speed), failure.promise]);
    for (const pop of this.#pops) {
      if (pop.failure) throw pop.failure;
      pop.crash();
    }
    return this.#outcome;
  }

  #until(at: number): Promise<void> {
    return pause(this.#clock, Math.max(0, (at - this.#now) / this.#speed));
  }

  /** Returns the PoP that DNS names for a region. */
  #popFor(region: number): SimulatedPop {
    const running = this.#pops.filter((pop) => pop.running);
    const { table, sites } = running.at(-1)!.running!;
    const named = table().choose(REGIONS[region]!, { site: sites.ofHost(STALE_HOST)!.id });
    return named.flatMap(({ id }) => running.filter((pop) => pop.id === id))[0] ?? running[0]!;
  }

  /** Resolves with the Cache-Status of the response. */
  async #get(path: string, region: number, pop = this.#popFor(region), client?: number): Promise<string> {
    const address = addressIn(region, client ?? this.#draws.between(1, 250));
    const reader = { head: () => undefined, piece: () => undefined };
    const response = await pop.request({ host: STALE_HOST, path, address, reader });
    return (response?.whole && response.headers.get('cache-status')) || 'failed';
  }

  async #playHabit(habit: Habit): Promise<void> {
    const { path, region, peaks } = habit;
    for (const [index, [first = 0, ...later]] of peaks.entries()) {
      await this.#until(first);
      const pop = this.#popFor(region);
      const known = storyOf(pop, path);
      void this.#get(path, region, pop).then((status) => {
        const isHit = /; hit\b/.test(status) && !/detail=(?:peer|partial)/.test(status);
        const story = `${status}; ${known}`;
        this.#outcome.openings.push({ habit, nth: index + 1, at: first, pop: pop.index, isHit, story });
      });
      for (const at of later) {
        await this.#until(at);
        void this.#get(path, region);
      }
    }
  }

  async #playIncident(incident: Incident): Promise<unknown> {
    const { habits } = this.#outcome.plot;
    switch (incident.kind) {
      case 'holiday':
        return undefined;
      case 'restart':
      case 'crash':
      case 'lost disk':
        return this.#restart(incident.pop, incident.kind);
      case 'upgrade':
        return Promise.all(this.#pops.map(({ index }) => this.#restart(index, 'restart')));
      case 'early visitor':
        return this.#get(habits[incident.habit]!.path, incident.region);
      case 'monitor':
        for (let ms = 0; ms < MONITORED.ms; ms += MONITORED.everyMs) {
          await this.#until(incident.at + ms);
          void this.#get(habits[incident.habit]!.path, incident.region, undefined, 0);
        }
        return undefined;
      case 'crawler':
        for (let url = 0; url < incident.urls; url++) {
          if (url % 20 === 0) await this.#until(incident.at + (CRAWL_MS * url) / incident.urls);
          void this.#get(`/archive/${url}.html`, incident.region, undefined, url % 8);
        }
        return undefined;
      case 'deploy': {
        await this.#maintenance;
        this.#deploys += 1;
        const targets =
          incident.by === 'url' ? habits.map(({ path }) => ({ url: path })) : [{ path: '/files/' }];
        return Promise.all(
          targets.map((what) => purgeAt(this.#popFor(0), STALE_HOST, what, incident.isSoft)),
        );
      }
    }
  }

  #restart(index: number, how: 'restart' | 'crash' | 'lost disk'): Promise<unknown> {
    this.#maintenance = this.#maintenance.then(async () => {
      if (how === 'restart') await this.#pops[index]!.stop();
      else this.#pops[index]!.crash();
      if (how === 'lost disk') this.#pops[index] = this.#newPop(index);
      await pause(this.#clock, 1_000);
      await this.#pops[index]!.start();
      await pause(this.#clock, 5_000);
    });
    return this.#maintenance;
  }

  /** Each region wants a new file twice in every six hours, so the stores are full after a week. */
  async #fillStores(): Promise<void> {
    for (let file = 0; ; file++) {
      await this.#until((file * 3 * HOUR) / REGION_COUNT);
      void this.#get(`/uploads/${file}.bin`, file % REGION_COUNT);
    }
  }

  #happened(event: PopEvent): void {
    if (event.type === 'mirror') this.#noteFetch(event.data.key.slice(STALE_HOST.length).replace(/#.*/, ''));
  }

  #noteFetch(path: string): void {
    const habit = this.#outcome.plot.habits.find((one) => one.path === path);
    if (this.#now > (habit?.givenUpAt ?? Number.POSITIVE_INFINITY))
      this.#outcome.late.push({ path, at: this.#now });
  }

  #reply({ target, headers }: ServerRequest): Reply {
    const habit = this.#outcome.plot.habits.find(({ path }) => path === target);
    const { size = target.startsWith('/uploads/') ? MIB - 1 : 200, lifetimeS = 86_400 } = habit ?? {};
    // The nightly build is done at one o'clock.
    const night = habit?.changesNightly ? Math.floor((this.#now - HOUR) / DAY) : 0;
    const version = `${target} ${night} ${habit && this.#deploys}`;
    const etag = `"${hash32(version)}"`;
    const fields = { etag, 'cache-control': `max-age=${lifetimeS}`, 'accept-ranges': 'bytes' };
    const origin = habit ? this.#outcome.origin : { requests: 0, bytes: 0 };
    origin.requests += 1;
    this.#noteFetch(target);
    if (headers['if-none-match'] === etag) return { status: 304, headers: fields };
    const [range, first, last] =
      ((headers['if-range'] ?? etag) === etag && /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '')) || [];
    const [start, end] = [Number(first ?? 0), last ? Math.min(size, Number(last) + 1) : size];
    const offset = hash32(version) % (6 * MIB);
    return {
      status: range ? 206 : 200,
      headers: { ...fields, 'content-range': range && `bytes ${start}-${end - 1}/${size}` },
      body: NOISE.subarray(offset + start, offset + end),
      sent: (bytes) => {
        origin.bytes += bytes;
      },
    };
  }
}

/** The tables are small, so that a crawler of 14,000 URLs does what one of 110,000 does to the shipped ones. */
function configOf({ weak, hasFullStores }: Plot, index: number) {
  const lacks = weak?.pop === index ? weak.lacks : undefined;
  const budgetMiB = lacks === 'storage' ? 16 : hasFullStores ? 96 : 1_024;
  const table = {
    storage: { budget: budgetMiB * MIB, objects: 20_000 },
    memory: { history: '8MiB' },
    ...(lacks === 'bandwidth' && { mirror: { bandwidth: '1KiB/s' } }),
  };
  const base = loadConfig({ env: {}, cwd: '/', file: 'presage.toml', table });
  return { ...base, p2p: { ...base.p2p, bootstrap: ['simulated'] } };
}

function storyOf({ running }: SimulatedPop, path: string): string {
  const key16 = key16In(running!.operator.charters.current(), STALE_HOST + path);
  const { requestsPerHour = 0, obstacle = 'no obstacle' } =
    running!.store.replicas.explainUtility(key16) ?? {};
  return `${requestsPerHour.toFixed(1)} expected per hour, ${obstacle}`;
}

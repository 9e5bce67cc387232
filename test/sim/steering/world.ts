import type { ActorRef } from '../../../actors/kernel/actor.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type { PopAddresses } from '../../../actors/steering/members.ts';
import {
  createRouter,
  noRouting,
  type RouterDeps,
  type RouterMessage,
} from '../../../actors/steering/router.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { type GossipReceiver, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { ANSWER_TTL_SECONDS } from '../../../protocol/routing/drains.ts';
import { LoadMeter } from '../../../protocol/routing/load-meter.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { EPOCH_MS, VirtualClock } from '../world/clock.ts';

export const SITE = 'www' as SiteId;
/** Requests per second that a PoP serves. It drops the rest unseen. */
export const CAPACITY = 1_000;
export const WARMING_MS = 20_000;
const RESOLVERS = 150;
export const RESPONSE_BYTES = 100_000;

/** `cut-off` PoPs serve clients, but reach no peer. */
export type Fault = 'killed' | 'hanging' | 'port' | 'origin' | 'cut-off';

export interface SteeringOptions {
  readonly seed: number;
  /** The region of each PoP. Regions lie on a line. */
  readonly regions: readonly number[];
  /** Number of sites beside `SITE`. They have no clients, and origins of their own. */
  readonly moreSites?: number;
  /** What the capacity is limited by. */
  readonly limit?: 'processor' | 'link';
  /** Share of reports that are lost, and of resolvers that keep an answer for twice its TTL. */
  readonly loss?: number;
  readonly stubborn?: number;
}

class Machine {
  readonly certificate: PopAddresses;
  readonly meter = new LoadMeter({ requests: undefined, bytes: undefined }, 0);
  routing = noRouting();
  router: ActorRef<RouterMessage> | undefined;
  receive: GossipReceiver<Uint8Array> | undefined;
  fault: Fault | undefined;
  /** Demand in the last second, as a part of the capacity. */
  load = 0;
  /** The served load of each second since the last measurement. */
  readonly served: number[] = [];
  turn = 0;
  isForSubscribers = false;

  constructor(index: number, region: number) {
    const pop = `12D3KooW${'abcdefghijk'[index]!.repeat(44)}` as PopId;
    this.certificate = {
      pop,
      name: `pop${index}`,
      region: regionOf(region),
      addressesV4: [`192.0.2.${index}`],
      addressesV6: [],
    };
  }

  get isRunning(): boolean {
    return this.fault !== 'killed' && this.fault !== 'hanging';
  }
}

export const regionOf = (index: number) => `r${index}` as RegionId;
const areLinked = (...ends: Machine[]) =>
  ends.every(({ fault }) => fault !== 'killed' && fault !== 'cut-off');

/** The real routers of some PoPs on virtual time. Clients are rates of requests, behind resolvers that cache. */
export class SteeredCluster {
  readonly pops: readonly Machine[];
  /** Of each region, in capacities of a PoP. */
  readonly demand: number[];
  readonly sites: readonly SiteId[];
  readonly #options: SteeringOptions;
  readonly #random: Random;
  readonly #time = new VirtualClock();
  readonly #clock: Clock = {
    now: () => EPOCH_MS + this.#time.now,
    monotonic: () => this.#time.now,
    after: (ms, work) => this.#time.after(ms, work),
  };
  readonly #resolvers: {
    readonly region: number;
    readonly keepS: number;
    readonly phase: number;
    pop?: Machine | undefined;
  }[];
  #second = 0;

  private constructor(options: SteeringOptions) {
    this.#options = options;
    this.sites = [SITE, ...Array.from({ length: options.moreSites ?? 0 }, (_, at) => `s${at}` as SiteId)];
    this.#random = seededRandom(options.seed);
    this.pops = options.regions.map((region, index) => new Machine(index, region));
    this.demand = [...new Set(options.regions)].map(() => 0);
    this.#resolvers = this.demand.flatMap((_, region) =>
      Array.from({ length: RESOLVERS }, (_, phase) => ({
        region,
        phase,
        keepS: ANSWER_TTL_SECONDS * (this.#random.float() < (options.stubborn ?? 0) ? 2 : 1),
      })),
    );
  }

  static async start(options: SteeringOptions): Promise<SteeredCluster> {
    const cluster = new SteeredCluster(options);
    for (const pop of cluster.pops) {
      const system = new ActorSystem({
        clock: cluster.#clock,
        log: silentLog,
        metrics: new CountingMetrics(),
        yieldTurn: async () => undefined,
      });
      const router = system.run(
        system.reference<RouterMessage>('router', MAILBOX),
        createRouter(cluster.#depsOf(pop)),
      );
      pop.router = router;
      await system.start(
        system.group('root', 'one-for-one', { restarts: 0, withinMs: 1 }, [router]),
        (error) => {
          throw error;
        },
      );
    }
    return cluster;
  }

  /** The share of a PoP in a region, by the DNS of the PoP `at`. */
  shareOf(pop: number, region: number, at = this.pops.findIndex(({ fault }) => !fault)): number {
    const shares = new Map(this.pops[at]!.routing.table.sharesOf({ site: SITE, region: regionOf(region) }));
    return shares.get(this.pops[pop]!.certificate.pop) ?? 0;
  }

  /** Lets seconds pass. Returns what `observe` has seen after each. */
  async pass(seconds: number, observe = (): number => 0): Promise<number[]> {
    const seen: number[] = [];
    while (seen.length < seconds) {
      this.#serve();
      await this.#time.runSettled(1_000);
      seen.push(observe());
    }
    return seen;
  }

  #serve(): void {
    this.#second += 1;
    const servers = this.pops.filter(({ isRunning }) => isRunning);
    for (const resolver of this.#resolvers) {
      if (resolver.pop && (this.#second + resolver.phase) % resolver.keepS !== 0) continue;
      const server = servers[this.#random.uint32() % servers.length]!;
      server.turn += 1;
      const [chosen] = server.routing.table.choose(regionOf(resolver.region), { site: SITE }, server.turn);
      resolver.pop = this.#byId(chosen?.id);
    }
    const rates = this.demand.map((demand) => (demand * (0.9 + 0.2 * this.#random.float())) / RESOLVERS);
    for (const pop of this.pops) {
      const clients = this.#resolvers.filter((one) => one.pop === pop);
      pop.load = clients.reduce((sum, { region }) => sum + rates[region]!, 0);
      const served = pop.isRunning && pop.fault !== 'port' ? 1 / Math.max(1, pop.load) : 0;
      pop.served.push(served * pop.load);
      for (const [region, { length }] of Map.groupBy(clients, (one) => one.region)) {
        const requests = CAPACITY * served * rates[region]! * length;
        pop.meter.count(SITE, regionOf(region), requests, requests * RESPONSE_BYTES);
      }
    }
  }

  #byId(id: PopId | undefined): Machine | undefined {
    return this.pops.find(({ certificate }) => certificate.pop === id);
  }

  #depsOf(pop: Machine): RouterDeps {
    const { certificate: self } = pop;
    const { limit = 'processor', loss = 0, regions } = this.#options;
    const clock = this.#clock;
    const linked = () => this.pops.filter((other) => other !== pop && areLinked(pop, other));
    const charter = {
      epochMs: 30_000,
      regions: this.demand.map((_, at) => regionOf(at)),
      defaultRegion: regionOf(0),
      distances: {},
      nearest: true,
      sites: this.sites.map((id) => ({ id, origin: id, allow: ['*'] })),
    } as unknown as Charter;
    return {
      self,
      check: 'auto',
      charter: () => charter,
      peers: {
        self: self.pop,
        connected: () => linked().map(({ certificate }) => certificate.pop),
        isSilent: (id) => !this.#byId(id)!.isRunning,
        roundTripMs: () => undefined,
        watch: () => () => undefined,
      },
      gossip: typedGossip({
        subscribe: (topic, receive) => void (topic.name === 'routing' && Object.assign(pop, { receive })),
        publish: async (_, bytes) => {
          for (const other of linked())
            if (pop.isRunning && this.#random.float() >= loss)
              clock.after(300 * this.#random.float(), () => void other.receive?.(self.pop, bytes));
        },
      }),
      probes: {
        port: async ({ address, kind }) => {
          const { fault, load } = this.pops.find(({ certificate }) =>
            certificate.addressesV4.includes(address),
          )!;
          const isMute =
            fault === 'port' ||
            (fault === 'hanging' && kind !== 'tcp') ||
            (load > 1.5 && this.#random.float() < 0.1);
          await sleep(clock, isMute ? 2_000 : 100);
          return isMute ? 'timeout' : fault === 'killed' ? 'failed' : 'answered';
        },
        origin: async () => pop.fault !== 'origin',
        originFailedAt: () => (pop.fault === 'origin' && pop.load > 0 ? clock.now() : undefined),
      },
      measure: () => {
        const loads = pop.served.splice(0);
        const sum = loads.reduce((all, load) => all + load, 0);
        const speed = CAPACITY * RESPONSE_BYTES;
        const use =
          limit === 'link'
            ? { busy: 0.1, link: { sentBytes: sum * speed, speed } }
            : { busy: sum / loads.length };
        return pop.meter.measure(use, clock.monotonic());
      },
      describe: () => ({
        position: [0, 10 * regions[this.pops.indexOf(pop)]! ** 1.2],
        listeners: [[self.addressesV4[0]!, 80, false]],
        nameServers: [],
        unproven: pop.isForSubscribers ? [] : self.addressesV4,
      }),
      certificateOf: (id) => this.#byId(id)?.certificate,
      isAvoided: () => false,
      follows: () => true,
      locate: () => undefined,
      holders: () => undefined,
      steered: () => new Set(this.sites),
      warm: () => sleep(clock, WARMING_MS),
      measured: () => undefined,
      publish: (routing) => void Object.assign(pop, { routing }),
    };
  }
}

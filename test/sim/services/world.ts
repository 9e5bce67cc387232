import { hash } from 'node:crypto';
import { loadConfig } from '../../../node/config/config.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { NamedFile } from '../../../protocol/replication/preload/list.ts';
import { charterOf, credentialsOf, readRevocations, STALE_HOST } from '../cluster/operator.ts';
import { SIMULATED_ACME, VirtualAuthority } from '../world/authority.ts';
import { CoalescingClock, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork } from '../world/network.ts';
import { bodyOf, type OriginResource, VirtualOrigin } from '../world/origin.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop, type SimulatedPopOptions } from '../world/pop.ts';
import { SeededDraws } from '../world/random.ts';

export const HOST = STALE_HOST;

const RESOURCES: readonly OriginResource[] = Array.from({ length: 40 }, (_, index) => ({
  key: `${HOST}/v1/${index}.bin`,
  tags: [],
  size: 2_000 + index,
  maxAgeSeconds: 86_400,
  version: 1,
}));

/** The files of the origin, as an operator lists them. */
export const FILES: readonly NamedFile[] = RESOURCES.map((resource) => ({
  url: `http://${resource.key}`,
  hash: hash('sha256', bodyOf(resource, 1)),
  size: resource.size,
}));

interface ServedOptions {
  /** Number of further sites like the first. */
  readonly moreSites?: number;
  readonly morePops?: number;
  /** Those of the third PoP. */
  readonly lies?: SimulatedPopOptions['lies'];
}

/** Three PoPs, an origin and a certificate authority, on virtual time. */
export class ServedCluster {
  readonly pops: readonly [SimulatedPop, SimulatedPop, SimulatedPop, ...SimulatedPop[]];
  readonly origin: VirtualOrigin;
  readonly network: ClusterNetwork;
  readonly authority = new VirtualAuthority();
  readonly #clock = new VirtualClock();

  constructor(site: Partial<Site> = {}, { moreSites = 0, morePops = 0, lies }: ServedOptions = {}) {
    const { authority } = this;
    const clock = this.#clock;
    const draws = new SeededDraws(1);
    const conditions = { loss: 0, duplicates: 0, minMs: 20, maxMs: 40, stragglers: 0 };
    const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, conditions);
    const revocations = { read: readRevocations };
    const network = new ClusterNetwork(links, { clock, random: draws.apart().random, revocations });
    this.network = network;
    this.origin = new VirtualOrigin(clock, RESOURCES, draws.apart().random, {
      minMs: 50,
      maxMs: 400,
      failures: 0,
    });
    const base = loadConfig({ env: {}, cwd: '/' });
    const config = {
      ...base,
      p2p: { ...base.p2p, bootstrap: ['simulated'] },
      storage: { ...base.storage, budget: 256 << 20, memory: 32 << 20, objects: 10_000 },
      memory: { ...base.memory, history: 8 << 20 },
    };
    const shared = { config, clock, network, origin: this.origin, authority, work: new SharedWork() };
    const charter = charterOf(30_000, 1, site);
    const copies = charter.sites.slice(0, 1).flatMap((first) =>
      Array.from({ length: moreSites }, (_, at) => ({
        ...first,
        id: `s${at}` as Site['id'],
        hosts: first.hosts.map((host) => `s${at}.${host}`),
        secret: hash('sha256', `${at}`, 'buffer'),
      })),
    );
    const credentials = credentialsOf(3 + morePops, 3 + morePops, {
      ...charter,
      sites: [...charter.sites, ...copies],
      acme: SIMULATED_ACME,
    });
    const popOf = (index: number) =>
      new SimulatedPop({
        ...shared,
        index,
        credentials: credentials[index]!,
        random: draws.apart().random,
        disk: { minMs: 1, maxMs: 1 },
        lies: index === 2 ? lies : undefined,
        speed: 1,
        logLines: 20,
        happened: () => undefined,
      });
    this.pops = [popOf(0), popOf(1), popOf(2), ...Array.from({ length: morePops }, (_, at) => popOf(3 + at))];
  }

  /** Starts PoPs, and lets some time pass. */
  async start(pops: readonly SimulatedPop[] = this.pops, ms = 8_000): Promise<this> {
    for (const pop of pops) void pop.start();
    await this.pass(ms);
    return this;
  }

  /** Lets `ms` pass, or less if `isDone` holds earlier. */
  pass(ms: number, isDone?: () => boolean): Promise<void> {
    return this.#clock.runSettled(ms, isDone);
  }

  /** Lets time pass until `work` has settled. */
  async finish<T>(work: Promise<T>): Promise<T> {
    let hasSettled = false;
    void Promise.allSettled([work]).then(() => {
      hasSettled = true;
    });
    await this.pass(600_000, () => hasSettled);
    return work;
  }

  /** Makes an actor fail with a message that it cannot read. */
  fail(pop: SimulatedPop, actor: 'releases' | 'certificates'): void {
    pop.running!.actors[actor].notify(undefined as never);
  }

  stop(): void {
    for (const pop of this.pops) pop.crash();
  }
}

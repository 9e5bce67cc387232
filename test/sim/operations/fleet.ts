import { loadConfig } from '../../../node/config/config.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { CoalescingClock, EPOCH_MS, VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { type OriginResource, VirtualOrigin, versionOf } from '../world/origin.ts';
import { SharedWork } from '../world/planner.ts';
import { type Credentials, SimulatedPop } from '../world/pop.ts';
import type { SeededDraws } from '../world/random.ts';
import { MachineNetwork } from './network.ts';

const resourceAt = (path: string): OriginResource => ({
  key: `${STALE_HOST}${path}`,
  tags: [],
  size: 100,
  maxAgeSeconds: 86_400,
  version: 1,
});

const BASE = loadConfig({ env: {}, cwd: '/' });
const CONFIG = {
  ...BASE,
  p2p: { ...BASE.p2p, bootstrap: ['simulated'] },
  storage: { ...BASE.storage, budget: 64 << 20, memory: 1 << 20, objects: 1_000 },
  memory: { ...BASE.memory, history: 1 << 20 },
};

export type Decision = Extract<PopEvent, { type: 'decision' }>['data'];

/** A simulated PoP with the files on its machine. */
export interface Machine {
  readonly pop: SimulatedPop;
  readonly files: { -readonly [K in keyof Credentials]: Credentials[K] };
  /** When its disk has first met each other key, virtual ms. */
  readonly met: Map<PopId, number>;
}

/** The machines of one run, with their network and their origin. */
export class Fleet {
  readonly clock = new VirtualClock();
  readonly network: MachineNetwork;
  readonly origin: VirtualOrigin;
  /** The page that is changed and purged, and one that never changes. */
  readonly page = resourceAt('/page');
  readonly logo = resourceAt('/logo');
  /** The machines that exist, running or not. */
  machines: Machine[] = [];
  onDecision: (machine: Machine, decision: Decision) => void = () => undefined;
  readonly #draws: SeededDraws;
  readonly #work = new SharedWork();
  readonly #built: Machine[] = [];

  constructor(draws: SeededDraws) {
    this.#draws = draws;
    const loss = draws.pick([0, 0, 0.05]);
    const conditions = { loss, duplicates: loss, minMs: 5, maxMs: draws.pick([10, 80]), stragglers: loss };
    const links = new VirtualNetwork(new CoalescingClock(this.clock), draws.apart().random, conditions);
    this.network = new MachineNetwork(links, this.clock, draws.apart().random);
    this.network.onLink = (a, b) => {
      this.#meet(a, b);
      this.#meet(b, a);
    };
    const delays = { minMs: 5, maxMs: 20, failures: 0 };
    this.origin = new VirtualOrigin(this.clock, [this.page, this.logo], draws.apart().random, delays);
  }

  /** Unix ms. */
  get now(): number {
    return Math.floor(EPOCH_MS + this.clock.now);
  }

  get running(): Machine[] {
    return this.machines.filter(({ pop }) => pop.running);
  }

  /** Returns a machine that does not run and is not in `machines`. With `image`, its disk is a copy of that one's. */
  build(credentials: Credentials, image?: Machine): Machine {
    const files = { ...credentials };
    // As after `presage join`, a sole founder has no bootstrap address.
    const isFirst = files.founders?.every(({ certificate }) => certificate.pop === files.own.certificate.pop);
    const pop = new SimulatedPop({
      index: this.#built.length,
      credentials: files,
      config: isFirst ? { ...CONFIG, p2p: BASE.p2p } : CONFIG,
      clock: this.clock,
      network: this.network,
      origin: this.origin,
      work: this.#work,
      random: this.#draws.apart().random,
      disk: { minMs: 1, maxMs: 8 },
      speed: 1,
      logLines: 40,
      happened: (_, { type, data }) => type === 'decision' && this.onDecision(machine, data),
    });
    if (image) pop.copyDisks(image.pop);
    const machine = { pop, files, met: new Map(image && this.#durablyMet(image)) };
    this.#built.push(machine);
    return machine;
  }

  async start(machine: Machine): Promise<void> {
    if (!this.machines.includes(machine)) this.machines.push(machine);
    await this.finish(machine.pop.start());
  }

  crash(machine: Machine): void {
    const kept = this.#durablyMet(machine);
    machine.met.clear();
    for (const [pop, at] of kept) machine.met.set(pop, at);
    machine.pop.crash();
  }

  destroy(machine: Machine): void {
    machine.pop.crash();
    this.machines = this.machines.filter((one) => one !== machine);
  }

  /** Puts each machine, also those that are built later, on one of two sides. */
  partition(): void {
    this.network.links.partition(Array.from({ length: 256 }, () => this.#draws.between(0, 2)));
  }

  /** Lets `ms` pass, or less if `isDone` holds earlier. Returns whether it does. */
  async pass(ms: number, isDone = () => false): Promise<boolean> {
    await this.clock.runSettled(ms, isDone);
    return isDone();
  }

  /** Lets time pass until `work` has settled. */
  async finish<T>(work: Promise<T>): Promise<T> {
    let hasSettled = false;
    void Promise.allSettled([work]).then(() => {
      hasSettled = true;
    });
    if (await this.pass(120_000, () => hasSettled)) return work;
    throw new Error('a call has not returned within two minutes');
  }

  /** Returns the status and the version with which a machine responds. */
  async get({ pop }: Machine, resource: OriginResource, path = resource.key.slice(STALE_HOST.length)) {
    const response = await this.finish(pop.request({ host: STALE_HOST, path, address: '10.0.0.7' }));
    return { status: response?.status, version: response && versionOf(resource, response.body) };
  }

  logs(): string {
    return this.#built.map(({ pop }) => `--- ${nameOf(pop)}\n${pop.log.lines.join('\n')}`).join('\n');
  }

  #meet(index: number, other: number): void {
    const [{ met }, { pop }] = [this.#built[index]!, this.#built[other]!];
    if (!met.has(pop.id)) met.set(pop.id, this.clock.now);
  }

  #durablyMet({ met, pop }: Machine): [PopId, number][] {
    return [...met].filter(([, at]) => at + RECORD_MS < pop.database.syncedAt);
  }
}

/** Time within which a PoP has written the record of a new peer, ms. */
const RECORD_MS = 2_000;

export const nameOf = ({ certificate, index }: SimulatedPop): string =>
  `${certificate.name} (machine ${index})`;

export const versionIn = ({ pop }: Machine): Charter['version'] =>
  pop.running?.operator.charters.terms().version ?? 0;

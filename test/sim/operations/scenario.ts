import type { PopId } from '../../../protocol/core/ids.ts';
import { Broken } from '../cluster/facts.ts';
import { SeededDraws } from '../world/random.ts';
import { Fleet, type Machine, nameOf } from './fleet.ts';
import { Judge } from './judge.ts';
import { EPOCH_LENGTH_MS, Operator, YEAR_MS } from './operator.ts';

const POPS_MAX = 5;

export interface OperationsOptions {
  readonly seed: number;
  readonly pops?: number | undefined;
}

export interface OperationsOutcome {
  readonly pops: number;
  readonly steps: readonly string[];
  readonly counts: Readonly<Record<string, number>>;
  readonly broken: Broken | undefined;
  logs(): string;
}

/**
 * A cluster of one to five PoPs whose machines are lost, rebuilt, restored, cloned and partitioned, while certificates
 * expire and the operator acts. At the end, the operator follows the manual, and the cluster must be whole again.
 */
export class Operations {
  readonly #draws: SeededDraws;
  readonly #fleet: Fleet;
  readonly #operator: Operator;
  readonly #judge: Judge;
  readonly #size: number;
  readonly #steps: string[] = [];
  /** Copies of disks, as machines that have never run. */
  readonly #backups: Machine[] = [];

  /** Each step acts on a random machine, and returns false if it does not apply to that one. */
  readonly #actions: Readonly<Record<string, (machine: Machine) => unknown>> = {
    crash: (machine) => machine.pop.up && this.#fleet.crash(machine),
    stop: ({ pop }) => pop.up && this.#fleet.finish(pop.stop()),
    start: (machine) => !machine.pop.up && this.#start(machine),
    lose: (machine) => this.#hasHeir(machine) && this.#fleet.destroy(machine),
    'back up': (machine) => this.#backups.push(this.#fleet.build(machine.files, machine)),
    restore: (machine) => this.#restore(machine),
    wipe: (machine) => this.#rebuild(machine, undefined),
    clone: (machine) => this.#fleet.machines.length <= POPS_MAX && this.#revive(machine, machine),
    partition: () => this.#fleet.partition(),
    mend: () => this.#fleet.network.links.mend(),
    add: () => this.#operator.pops.length < POPS_MAX && this.#add(),
    replace: () => this.#replace(this.#draws.pick(this.#operator.pops).certificate),
    retire: (machine) => this.#hasHeir(machine) && this.#reform([machine.pop.id], this.#reachedFrom()),
    members: () => this.#reform([], this.#reachedFrom()),
    renew: () => this.#operator.renew(),
    amend: (machine) => this.#serves(machine) && this.#judge.checkControl(machine),
    purge: (machine) => this.#serves(machine) && this.#judge.checkPurge(machine),
  };

  constructor({ seed, pops }: OperationsOptions) {
    this.#draws = new SeededDraws(seed);
    const drawn = this.#draws.pick([1, 2, 2, 3, 3, 3, 4, 5]);
    this.#size = pops ?? drawn;
    this.#fleet = new Fleet(this.#draws.apart());
    this.#operator = new Operator(this.#fleet);
    this.#judge = new Judge(this.#fleet, this.#operator);
  }

  async run(): Promise<OperationsOutcome> {
    let broken: Broken | undefined;
    try {
      await this.#found();
      await this.#suffer();
      await this.#recover();
      this.#judge.checkDecisions();
    } catch (error) {
      broken = error instanceof Broken ? error : new Broken('run', (error as Error).stack ?? String(error));
    }
    for (const { pop } of this.#fleet.machines) pop.crash();
    const { counts } = this.#judge;
    return { pops: this.#size, steps: this.#steps, counts, broken, logs: () => this.#fleet.logs() };
  }

  async #found(): Promise<void> {
    const draws = this.#draws;
    const shared = draws.chance(0.15) ? draws.between(8_000, 30_000) : undefined;
    const lifetimes = Array.from({ length: this.#size }, () => shared ?? this.#lifetime());
    for (const files of this.#operator.found(lifetimes)) await this.#start(this.#fleet.build(files));
    await this.#fleet.pass(draws.between(0, 2 * EPOCH_LENGTH_MS));
    for (const machine of this.#fleet.machines) if (draws.chance(0.4)) this.#actions['back up']?.(machine);
  }

  async #suffer(): Promise<void> {
    const draws = this.#draws;
    const actions = Object.entries(this.#actions).filter(() => draws.chance(0.7));
    for (let left = draws.between(4, 14); left > 0 && actions.length > 0; left -= 1) {
      const [name, act] = draws.pick(actions);
      const machine = draws.pick(this.#fleet.machines);
      this.#steps.push(`${name} at ${nameOf(machine.pop)}`);
      if ((await act(machine)) === false) {
        this.#steps.pop();
        continue;
      }
      this.#judge.count(name);
      await this.#fleet.pass(draws.pick([0, 40, 500, 2_000, EPOCH_LENGTH_MS]));
      const witness = draws.pick(this.#fleet.machines);
      if (this.#serves(witness) && draws.chance(0.4)) await this.#judge.checkPurge(witness);
      this.#judge.checkDecisions();
    }
  }

  /** Does what the manual says, with one command for the members. */
  async #recover(): Promise<void> {
    const [draws, fleet, operator, judge] = [this.#draws, this.#fleet, this.#operator, this.#judge];
    this.#steps.push('recover');
    const survivor = draws.pick(fleet.machines.filter(({ pop }) => !operator.isRetired(pop.id)));
    if (!survivor.pop.up) await this.#start(survivor);
    await judge.checkControl(survivor);
    await judge.checkPurge(survivor);

    fleet.network.links.heal();
    for (const machine of fleet.machines) {
      const { id, up } = machine.pop;
      const isTwin = [survivor, ...fleet.machines].find(({ pop }) => pop.id === id) !== machine;
      if (isTwin || operator.isRetired(id) || (!up && draws.chance(0.5))) fleet.destroy(machine);
    }
    const absent = fleet.machines.filter(({ pop }) => !pop.up);
    operator.renew();
    const gone = operator.pops
      .map(({ certificate }) => certificate.pop)
      .filter((id) => !fleet.machines.some(({ pop }) => pop.id === id));
    this.#reform(gone, fleet.running);
    for (const machine of absent) await this.#start(machine);
    if (fleet.machines.length < POPS_MAX && draws.chance(0.5)) await this.#add(YEAR_MS);
    await judge.checkRecovery();
    fleet.origin.down = true;
    if ((await fleet.get(survivor, fleet.logo)).version !== 1)
      throw new Broken('recovery', `${nameOf(survivor.pop)} has lost its cache`);
  }

  #lifetime(): number {
    return this.#draws.chance(0.1) ? this.#draws.between(5_000, 40_000) : YEAR_MS;
  }

  #serves({ pop }: Machine): boolean {
    return pop.up && !this.#operator.isRetired(pop.id);
  }

  /** Whether another key would still have a machine without this one. */
  #hasHeir(machine: Machine): boolean {
    return this.#fleet.machines.some(
      ({ pop }) => pop.id !== machine.pop.id && !this.#operator.isRetired(pop.id),
    );
  }

  async #start(machine: Machine): Promise<void> {
    await this.#fleet.start(machine);
    if (this.#fleet.machines.some((one) => one !== machine && one.pop.id === machine.pop.id))
      this.#judge.forgets();
  }

  #add(lifetimeMs = this.#lifetime()): Promise<void> {
    const files = this.#operator.certify(lifetimeMs);
    return this.#start(this.#fleet.build(files));
  }

  async #restore(machine: Machine): Promise<unknown> {
    const backups = this.#backups.filter(({ pop }) => pop.id === machine.pop.id);
    return backups.length > 0 && this.#rebuild(machine, this.#draws.pick(backups));
  }

  /** Gives a machine an earlier disk, or an empty one. It keeps its key and its current certificate. */
  #rebuild(machine: Machine, image: Machine | undefined): Promise<void> {
    this.#fleet.destroy(machine);
    return this.#revive(machine, image);
  }

  #revive({ files }: Machine, image: Machine | undefined): Promise<void> {
    this.#judge.forgets();
    return this.#start(this.#fleet.build(files, image));
  }

  /** The old machine may keep running. If the operator reaches no PoP, the list travels with the new certificate. */
  async #replace({ pop: old, name }: { readonly pop: PopId; readonly name: string }): Promise<void> {
    const files = this.#operator.certify(this.#lifetime(), name);
    const reached = this.#draws.chance(0.3) ? [] : this.#reachedFrom();
    this.#reform([old], reached);
    await this.#start(this.#fleet.build({ ...files, members: this.#operator.list }));
  }

  #reform(retiring: readonly PopId[], reached: readonly Machine[]): void {
    this.#operator.reform(retiring, reached);
    const keys = new Set(this.#fleet.machines.map(({ pop }) => pop.id));
    const isCloned = (id: PopId) => this.#fleet.machines.filter(({ pop }) => pop.id === id).length > 1;
    if ([...keys].some((id) => isCloned(id) && !this.#operator.isRetired(id))) this.#judge.forgets();
  }

  /** Returns the running machines on one side of a partition, or on both. */
  #reachedFrom(): Machine[] {
    const { running, network } = this.#fleet;
    const near = this.#draws.chance(0.7) ? this.#draws.pick(running) : undefined;
    return running.filter(({ pop }) => !near || !network.links.severed(near.pop.index, pop.index));
  }
}

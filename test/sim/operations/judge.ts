import { deliver, type PurgeDelivery } from '../../../node/admin/rpc/results/delivery.ts';
import type { ResourceKey, SiteId } from '../../../protocol/core/ids.ts';

import { Broken } from '../cluster/facts.ts';
import { type Decision, type Fleet, type Machine, nameOf, versionIn } from './fleet.ts';
import { blockedPath, EPOCH_LENGTH_MS, type Operator } from './operator.ts';

/** Time within which a PoP obeys a charter. It may first look for peers that cannot read it. */
const OBEY_MS = 4_000;
/** Time within which a healthy cluster has admitted all PoPs: one in each epoch, with some to spare. */
const SETTLE_MS = 24 * EPOCH_LENGTH_MS;

/** Time within which the PoPs forget a clone that has been stopped. */
const FORGET_MS = 20_000;

/** Checks the promises of a cluster whose machines come and go. Its methods throw `Broken`. */
export class Judge {
  readonly counts: Record<string, number> = {};
  readonly #fleet: Fleet;
  readonly #operator: Operator;
  /** The hash of each decision, by generation and height. */
  readonly #hashes = new Map<string, string>();
  readonly #last = new Map<Machine, Decision & { readonly at: number }>();
  /** Generations in which a key may have voted twice. The agreement promises nothing if too many do. */
  readonly #spoiled = new Set<number>();
  #disagreement: Broken | undefined;

  constructor(fleet: Fleet, operator: Operator) {
    this.#fleet = fleet;
    this.#operator = operator;
    fleet.onDecision = (machine, decision) => this.#decided(machine, decision);
  }

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  /** Records that a key runs on a disk that lacks some of its votes. */
  forgets(): void {
    const newest = this.#operator.list?.generation.number ?? 1;
    for (let generation = 1; generation <= newest; generation += 1) this.#spoiled.add(generation);
  }

  /** Correct PoPs never decide differently, and no actor fails for good. */
  checkDecisions(): void {
    if (this.#disagreement) throw this.#disagreement;
    for (const { pop } of this.#fleet.machines)
      if (pop.failure) throw new Broken('actors', `${nameOf(pop)} has failed with ${pop.failure.message}`);
  }

  /** A single PoP serves, and obeys a new site and a new rule. */
  async checkControl(machine: Machine): Promise<void> {
    const fleet = this.#fleet;
    const name = nameOf(machine.pop);
    const signed = this.#operator.amend();
    const { version } = signed.terms;
    machine.pop.running?.operator.charters.consider(signed);
    await fleet.pass(OBEY_MS, () => versionIn(machine) === version);
    const hasSite = machine.pop.running?.sites.ofId(`site-${version}` as SiteId) !== undefined;
    if (!hasSite || (await fleet.get(machine, fleet.page, blockedPath(version))).status !== 403)
      throw new Broken('control', `${name} does not obey version ${version} of the charter`);
    if ((await fleet.get(machine, fleet.logo)).version !== 1)
      throw new Broken('control', `${name} does not serve`);
    this.count('charters');
  }

  /** Changes the page and purges it. If all PoPs are said to have acknowledged, none may serve the old one. */
  async checkPurge(issuer: Machine): Promise<PurgeDelivery> {
    const fleet = this.#fleet;
    const { page } = fleet;
    for (const machine of fleet.running) await fleet.get(machine, page);
    page.version += 1;
    const { identity, world, running } = issuer.pop;
    const { purges } = running!.store;
    const bodies = purges.purgesFor('files' as SiteId, { kind: 'url', key: page.key as ResourceKey }, false);
    const before = { at: fleet.clock.now, links: this.#linksNow() };
    const { delivery } = await fleet.finish(
      deliver({ ...running!, identity, clock: world.clock }, [{ kind: purges.name, bodies }], {
        wait: true,
        timeoutMs: 3_000,
      }),
    );
    if ((await fleet.get(issuer, page)).version !== page.version)
      throw new Broken('purge', `${nameOf(issuer.pop)} serves a page that it has purged`);
    const isTotal = delivery.complete && delivery.missing.length === 0;
    this.count(isTotal ? 'purges on all PoPs' : 'purges with missing PoPs');
    if (isTotal) await this.#checkTotal(issuer, before);
    return delivery;
  }

  /** The PoPs that the operator has left form one cluster without ghosts. */
  async checkRecovery(): Promise<void> {
    const fleet = this.#fleet;
    const { machines } = fleet;
    const since = fleet.clock.now;
    const generation = this.#operator.list?.generation.number ?? 1;
    const lags = (machine: Machine) => {
      const last = this.#last.get(machine);
      if (!last || last.at <= since || last.again || last.generation !== generation) return true;
      const isWhole = last.members === machines.length && last.included === machines.length;
      return !isWhole || versionIn(machine) !== this.#operator.charter.terms.version;
    };
    if (!(await fleet.pass(SETTLE_MS, () => !machines.some(lags)))) {
      const states = machines
        .filter(lags)
        .map((one) => `${nameOf(one.pop)}: ${JSON.stringify(this.#last.get(one))}`);
      throw new Broken(
        'recovery',
        `${machines.length} PoPs do not decide in generation ${generation}: ${states}`,
      );
    }
    let delivery = await this.checkPurge(machines[0]!);
    if (delivery.missing.length > 0) {
      await fleet.pass(FORGET_MS);
      delivery = await this.checkPurge(machines[0]!);
    }
    const { missing, acknowledged } = delivery;
    if (missing.length > 0 || acknowledged.length !== machines.length)
      throw new Broken('recovery', `a purge lacks ${missing.map(({ name, code }) => `${name} (${code})`)}`);
  }

  #decided(machine: Machine, decision: Decision): void {
    const { generation, height, hash } = decision;
    this.#last.set(machine, { ...decision, at: this.#fleet.clock.now });
    const key = `${generation} ${height}`;
    const known = this.#hashes.get(key);
    if (known === undefined)
      this.count(this.#spoiled.has(generation) ? 'heights with a forgetful key' : 'heights');
    this.#hashes.set(key, known ?? hash);
    if (known !== undefined && known !== hash && !this.#spoiled.has(generation))
      this.#disagreement ??= new Broken(
        'agreement',
        `two decisions at height ${height} of generation ${generation}`,
      );
  }

  #linksNow(): Set<string> {
    const { running, network } = this.#fleet;
    const pairs = running.flatMap((a) => running.map((b) => [a.pop.index, b.pop.index] as const));
    return new Set(pairs.filter(([a, b]) => network.areLinked(a, b)).map(String));
  }

  /** A machine is excused only if no PoP that the issuer reaches can know of it. */
  async #checkTotal(issuer: Machine, before: { at: number; links: ReadonlySet<string> }): Promise<void> {
    const fleet = this.#fleet;
    const wereLinked = (a: Machine, b: Machine) => before.links.has(`${a.pop.index},${b.pop.index}`);
    const witnesses = fleet.running.filter((one) => one === issuer || wereLinked(issuer, one));
    for (const machine of fleet.machines) {
      const { id, running } = machine.pop;
      if (this.#operator.isRetired(id)) continue;
      if (running && (await fleet.get(machine, fleet.page)).version === fleet.page.version) continue;
      const isKnown =
        this.#operator.founders.includes(id) ||
        witnesses.some(({ met }) => (met.get(id) ?? Number.POSITIVE_INFINITY) < before.at);
      const twins = fleet.machines.filter((one) => one !== machine && one.pop.id === id);
      const isHidden =
        twins.length > 0 &&
        !witnesses.some((one) => wereLinked(one, machine) && twins.some((twin) => wereLinked(one, twin)));
      if (isKnown && !isHidden)
        throw new Broken(
          'purge',
          `${nameOf(issuer.pop)} reports all PoPs, but ${nameOf(machine.pop)} lacks the purge`,
        );
      this.count('machines that no PoP could know');
    }
  }
}

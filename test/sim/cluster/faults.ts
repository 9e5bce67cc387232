import { NEIGHBORS } from '../../../protocol/cluster/membership/topology.ts';
import type { VirtualClock } from '../world/clock.ts';
import type { ClusterNetwork } from '../world/network.ts';
import type { VirtualOrigin } from '../world/origin.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { SeededDraws } from '../world/random.ts';
import type { Draw, Fault } from './draw.ts';
import { revocationsOf } from './operator.ts';

/** Possible downtimes after a crash, ms. */
const AWAY_MS = [50, 500, 3_000, 15_000];
/** Time within which every dead connection is detected, ms. */
const SILENT_MS = 8_000;
/** More messages than any mailbox holds. */
const FLOOD = 9_000;
const CLOCK_ERROR_HOURS = [1, 8, 8_760, 87_600];

export interface FaultInjectorDeps {
  readonly drawn: Draw;
  readonly draws: SeededDraws;
  readonly clock: VirtualClock;
  readonly network: ClusterNetwork;
  readonly origin: VirtualOrigin;
  readonly pops: readonly SimulatedPop[];
  start(pop: SimulatedPop): void;
  crash(pop: SimulatedPop): void;
  stop(pop: SimulatedPop): void;
}

/** Injects the faults that the seed has drawn, until `end` is called. */
export class FaultInjector {
  readonly #deps: FaultInjectorDeps;
  #over = false;
  #endedAt: number | undefined;
  /** PoPs that have left or were revoked. */
  readonly gone = new Set<SimulatedPop>();
  /** Number of PoPs whose leave request may have been lost. */
  unconfirmedLeaves = 0;
  originFailed = false;
  disksFailed = false;
  #correctClocks: (() => void) | undefined;

  constructor(deps: FaultInjectorDeps) {
    this.#deps = deps;
    this.originFailed = deps.drawn.origin.failures > 0;
  }

  begin(): void {
    const { drawn, draws, pops } = this.#deps;
    const { hostileMs } = drawn;
    const has = (fault: Fault) => drawn.faults.has(fault);
    const some = (fault: Fault, meanMs: number, act: () => void) => {
      if (has(fault)) this.#repeat(meanMs, act);
    };
    const { pops: size } = drawn;
    const pace = size > 10 ? 3 : 1;
    some('partition', 6_000 * pace, () => this.#partition());
    some('one-way', 5_000 * pace, () => this.#blackHole());
    some('flapping', 900 * pace, () => (draws.chance(0.5) ? this.#partition() : this.#mend()));
    some('crash', 4_000 * pace, () => this.#crash(draws.pick(pops)));
    some('slow-disk', 4_000, () =>
      this.#for(draws.pick(pops), (pop, on) => {
        pop.diskFactor = on ? draws.pick([5, 30]) : 1;
      }),
    );
    some('full-disk', 5_000, () =>
      this.#for(draws.pick(pops), (pop, on) => {
        pop.diskFails = on;
        pop.diskError = draws.pick(['STORE_FULL', 'STORE_IO'] as const);
        this.disksFailed = true;
      }),
    );
    some('damage', 3_000, () => {
      const pop = draws.pick(pops);
      return draws.chance(0.5) ? pop.blobs.damage(draws.random) : pop.disk.damage(draws.random);
    });
    some('jump', 4_000, () => {
      draws.pick(pops).skewMs += draws.pick([-5_000, -500, 500, 5_000]);
    });
    if (has('wrong-clock')) this.#once(() => this.#missetClocks(), hostileMs);
    if (has('slow-peer')) this.#once(() => this.#stall(), hostileMs / 2);
    // A purge of a revoked PoP may exist on one disk only, so that no peer could restore it.
    if (has('lost-writes') && drawn.revoked === undefined) this.#once(() => this.#loseWrites(), hostileMs);
    some('origin', 6_000, () => this.#cutOrigin());
    some('flood', 5_000, () => this.#flood(draws.pick(pops)));
    if (drawn.leaver !== undefined && draws.chance(0.5)) this.#once(() => this.#leave(), hostileMs);
    if (drawn.revoked !== undefined) this.#once(() => this.#revoke(), hostileMs);
  }

  /** Called at each fsync. Crashes the PoP with the drawn probability. */
  tear(pop: SimulatedPop): void {
    const { drawn, draws } = this.#deps;
    if (this.#over || drawn.tear === 0 || !draws.chance(drawn.tear)) return;
    this.#crash(pop);
  }

  /** Ends all faults, restarts crashed PoPs, and attempts any pending leave or revocation. */
  end(): void {
    const { drawn, network, origin, pops, clock } = this.#deps;
    this.#over = true;
    this.#endedAt ??= clock.now;
    this.#correctClocks?.();
    network.links.heal();
    origin.down = false;
    origin.conditions = { ...origin.conditions, failures: 0 };
    for (const pop of pops) {
      pop.diskFails = false;
      pop.diskFactor = 1;
      if (!this.gone.has(pop)) this.#deps.start(pop);
    }
    if (drawn.leaver !== undefined) this.#leave();
    if (drawn.revoked !== undefined) this.#revoke();
  }

  /** Description of a leave or revocation that has not happened yet. */
  get pending(): string | undefined {
    const { drawn, pops } = this.#deps;
    const goer = drawn.leaver ?? drawn.revoked;
    return goer === undefined || this.gone.has(pops[goer]!) ? undefined : `PoP ${goer} has not left yet`;
  }

  /** Shuts the leaving PoP down permanently, as SIGTERM does. */
  #leave(): void {
    const { drawn, pops, stop, clock } = this.#deps;
    const pop = pops[drawn.leaver!]!;
    const connected = pop.running?.peers.connected().length ?? 0;
    const settled = this.#endedAt !== undefined && clock.now - this.#endedAt > SILENT_MS;
    const heard = settled && connected >= Math.min(drawn.pops - 1, NEIGHBORS);
    if (this.gone.has(pop) || !pop.running || (this.#over && !heard)) return;
    this.gone.add(pop);
    if (!heard) this.unconfirmedLeaves += 1;
    stop(pop);
  }

  /** Installs a revocation list on one running PoP, as an operator does with a file and SIGHUP. */
  #revoke(): void {
    const { drawn, pops, draws } = this.#deps;
    const banned = pops[drawn.revoked!]!;
    const bearers = pops.filter((pop) => pop !== banned && !this.gone.has(pop) && pop.running);
    if (this.gone.has(banned) || bearers.length === 0) return;
    this.gone.add(banned);
    const bearer = draws.pick(bearers);
    bearer.revocations = revocationsOf([banned.id]);
    bearer.running?.network?.revoke(bearer.revocations);
  }

  /** Sets one clock or all wrong by hours or years, and corrects them after some seconds. */
  #missetClocks(): void {
    const { clock, draws, pops } = this.#deps;
    const wrong = draws.chance(0.3) ? pops : [draws.pick(pops)];
    const errorMs = draws.pick([-1, 1]) * draws.pick(CLOCK_ERROR_HOURS) * 3_600_000;
    for (const pop of wrong) pop.skewMs += errorMs;
    this.#correctClocks = () => {
      for (const pop of wrong) pop.skewMs -= errorMs;
      this.#correctClocks = undefined;
    };
    clock.after(draws.between(500, 10_000), () => this.#correctClocks?.());
  }

  #repeat(meanMs: number, act: () => void): void {
    const { clock, draws } = this.#deps;
    clock.after(-meanMs * Math.log(1 - draws.random.float()), () => {
      if (this.#over) return;
      act();
      this.#repeat(meanMs, act);
    });
  }

  #once(act: () => void, withinMs: number): void {
    const { clock, draws } = this.#deps;
    clock.after(draws.between(0, withinMs), () => this.#over || act());
  }

  #for(pop: SimulatedPop, set: (pop: SimulatedPop, on: boolean) => void): void {
    const { clock, draws } = this.#deps;
    set(pop, true);
    clock.after(draws.between(200, 4_000), () => this.#over || set(pop, false));
  }

  #crash(pop: SimulatedPop): void {
    if (!pop.up || this.gone.has(pop)) return;
    const { draws, clock, crash, start } = this.#deps;
    crash(pop);
    clock.after(draws.pick(AWAY_MS), () => {
      if (!this.#over && !this.gone.has(pop)) start(pop);
    });
  }

  /** Makes one PoP slow or silent for requests for content. */
  #stall(): void {
    const { network, pops, draws, clock } = this.#deps;
    const ms = draws.pick([400, 2_000, 8_000]);
    network.stall(draws.pick(pops).id, ms);
    clock.after(ms + draws.between(100, 2_000), () => this.#over || this.#stall());
  }

  /** Crashes a PoP whose disk then lacks data that it had confirmed. */
  #loseWrites(): void {
    const { pops, draws } = this.#deps;
    const pop = draws.pick(pops);
    if (this.gone.has(pop)) return;
    this.#crash(pop);
    pop.hasLostWrites = true;
    const loss = draws.pick(['end of log', 'end of log', 'row', 'witness'] as const);
    if (loss === 'end of log') pop.database.loseNoticeBatches(draws.between(1, 6));
    else if (loss === 'row') pop.database.loseRow('notices', draws.random);
    else pop.witness.losePage(draws.random);
    pop.disk.losePage(draws.random);
  }

  #partition(): void {
    const { network, pops, draws, clock } = this.#deps;
    network.links.partition(pops.map(() => draws.between(0, 2)));
    network.cut();
    clock.after(draws.between(300, 9_000), () => this.#over || this.#mend());
  }

  #blackHole(): void {
    const { network, pops, draws, clock } = this.#deps;
    for (let holes = draws.between(1, 1 + Math.ceil(pops.length / 2)); holes > 0; holes -= 1)
      network.links.blackHole(draws.between(0, pops.length), draws.between(0, pops.length));
    network.cut();
    clock.after(draws.between(300, 8_000), () => this.#over || this.#mend());
  }

  #mend(): void {
    this.#deps.network.links.mend();
  }

  #cutOrigin(): void {
    const { origin, clock, draws } = this.#deps;
    origin.down = true;
    this.originFailed = true;
    clock.after(draws.between(200, 4_000), () => {
      origin.down = false;
    });
  }

  /** Overflows the mailbox of the forecaster. */
  #flood({ running }: SimulatedPop): void {
    for (let sent = 0; running && sent < FLOOD; sent += 1)
      running.actors.forecaster.tell({ type: 'signals', signals: [] });
  }
}

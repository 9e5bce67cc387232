import { describe, expect, it } from 'vitest';
import { Consensus } from '../../../../protocol/consensus/agreement/agreement.ts';
import { digestOf } from '../../../../protocol/consensus/agreement/header.ts';
import type { ConsensusInput, ConsensusTable } from '../../../../protocol/consensus/agreement/steps.ts';
import {
  ForecastApplication,
  type LocalForecast,
} from '../../../../protocol/consensus/decision/application.ts';
import { Plan, popsOf } from '../../../../protocol/consensus/decision/plan.ts';
import { encodeOperation } from '../../../../protocol/consensus/decision/roster.ts';
import { type DecidedState, knowsRules, rosterOf } from '../../../../protocol/consensus/decision/state.ts';
import { encodeState } from '../../../../protocol/consensus/decision/state-codec.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { charterOf } from '../../../property/consensus/decision/charter.ts';
import {
  type Founder,
  founder,
  foundersOf,
  genesis,
  genesisStateOf,
  proposal,
  REGIONS,
  requests,
  resource,
  START,
  signed,
  trust,
} from '../../../property/consensus/decision/cluster.ts';

const EPOCH_MS = 5_000;

interface Pop {
  readonly self: PopId;
  readonly application: ForecastApplication;
  readonly machine: Consensus;
  readonly decided: Map<number, DecidedState>;
  timer: number;
}

const viewOf = (now: () => number, byzantine: boolean): LocalForecast => ({
  at: START + now(),
  window: START + EPOCH_MS * Math.floor(now() / EPOCH_MS),
  windowMs: EPOCH_MS,
  cap: proposal().cap,
  forecasts: Array.from({ length: 40 }, (_, n) =>
    resource(n, [requests(REGIONS[0]!, { mean: byzantine ? 2 ** 31 - 1 : 5000, observed: 0 })]),
  ),
  observed: () => 500,
});

/** Runs consensus machines over an instant, lossless network. The simulator tests cover faults. */
class Room {
  readonly pops = new Map<PopId, Pop>();
  readonly #founders: readonly PopId[];
  readonly #genesisState: Uint8Array;
  #queue: { to: PopId; input: ConsensusInput }[] = [];
  #now = 0;

  constructor(founders: readonly Founder[]) {
    this.#founders = founders.map(({ pop }) => pop);
    this.#genesisState = encodeState(genesisStateOf(founders.length));
    for (const one of founders) this.add(one);
    for (const pop of founders) this.#queue.push({ to: pop.pop, input: { type: 'start' } });
  }

  add({ pop: self, key }: Founder, byzantine = false): Pop {
    const application = new ForecastApplication({
      self,
      trust,
      view: () => viewOf(() => this.#now, byzantine),
    });
    const none = new Map<string, Uint8Array>();
    const records: Record<ConsensusTable, ReadonlyMap<string, Uint8Array>> = {
      own: none,
      body: none,
      header: none,
      snapshot: none,
    };
    const machine = new Consensus({
      self,
      genesis,
      application,
      records,
      epochMs: EPOCH_MS,
      founders: this.#founders,
      genesisState: this.#genesisState,
      sign: (message) => signed(key, message),
      verify: trust.verify,
      random: seededRandom(1),
    });
    const pop: Pop = { self, application, machine, decided: new Map(), timer: Number.POSITIVE_INFINITY };
    this.pops.set(self, pop);
    return pop;
  }

  tell(to: PopId, input: ConsensusInput): void {
    this.#queue.push({ to, input });
  }

  /** Runs until all given PoPs have decided `height`. */
  until(height: number, pops: Iterable<Pop> = this.pops.values()): void {
    const waiting = [...pops];
    for (let i = 0; i < 200_000 && waiting.some(({ decided }) => !decided.has(height)); i += 1) {
      const next = this.#queue.shift();
      if (next !== undefined) this.#step(next.to, next.input);
      else {
        const first = [...this.pops.values()].sort((a, b) => a.timer - b.timer)[0]!;
        this.#now = Math.max(this.#now, first.timer);
        first.timer = Number.POSITIVE_INFINITY;
        this.#step(first.self, { type: 'tick' });
      }
    }
    for (const { decided } of waiting) expect(decided.has(height)).toBe(true);
  }

  #step(to: PopId, input: ConsensusInput): void {
    const pop = this.pops.get(to);
    if (pop === undefined) return;
    for (const effect of pop.machine.step(input, this.#now)) {
      if (effect.type === 'timer') pop.timer = effect.at;
      else if (effect.type === 'persist') this.tell(to, { type: 'persisted', token: effect.token });
      else if (effect.type === 'send')
        this.tell(effect.to, { type: 'direct', from: to, bytes: effect.bytes });
      else if (effect.type === 'decided') {
        pop.decided.set(effect.decided.header.height, pop.application.stateOf(effect.decided.state));
        expect(rosterOf(pop.application.stateOf(effect.decided.state))).toEqual(effect.decided.roster);
      } else if (effect.type === 'publish') {
        for (const other of this.pops.keys()) {
          if (other !== to) this.tell(other, { type: 'gossip', from: to, bytes: effect.bytes });
        }
      } else if (effect.type === 'diverged') throw new Error(`${to} diverged`);
    }
  }
}

const planOf = (state: DecidedState) => new Plan(state.vector, popsOf(state), charterOf());

const hashesAt = (pops: Iterable<Pop>, height: number) =>
  [...pops].map(({ decided }) => {
    const state = decided.get(height)!;
    return `${digestOf(encodeState(state))} ${planOf(state).hash}`;
  });

describe('Consensus on forecasts', () => {
  it.each([1, 2, 4, 5])('yields identical states and plans on %i PoPs', (size) => {
    const room = new Room(foundersOf(size));
    room.until(6);
    for (let height = 1; height <= 6; height += 1) {
      expect(new Set(hashesAt(room.pops.values(), height)).size).toBe(1);
    }
    const [any] = room.pops.values();
    const state = any!.decided.get(6)!;
    expect(state.vector.length).toBe(40);
    // Only a quorum of proposals must be included, so the number of targets may vary.
    expect(planOf(state).targets[0]?.pops.length).toBeGreaterThan(0);
  });

  it('admits a certified PoP, which catches up and takes part', () => {
    const room = new Room(foundersOf(4));
    room.until(2);
    const newcomer = founder(8);
    const pop = room.add(newcomer);
    const operation = encodeOperation({ kind: 'join', certificate: newcomer.signed });
    room.tell(newcomer.pop, { type: 'joining', operation });
    room.tell(newcomer.pop, { type: 'start' });
    room.until(9);
    expect(pop.decided.get(9)?.members.map(({ pop: id }) => id)).toContain(newcomer.pop);
    expect(new Set(hashesAt(room.pops.values(), 9)).size).toBe(1);
    expect(pop.decided.get(9)?.members.find(({ pop: id }) => id === newcomer.pop)?.missed).toBeLessThan(10);
  });
});

describe('ForecastApplication', () => {
  const [one] = foundersOf(4);
  const application = new ForecastApplication({ self: one!.pop, trust, view: () => viewOf(() => 0, false) });
  const epoch = {
    height: 1,
    chain: '00'.repeat(32),
    roster: rosterOf(genesisStateOf(4)),
    state: encodeState(genesisStateOf(4)),
  };

  it('accepts only well-formed or empty bodies', () => {
    const { body } = application.propose(epoch, []);
    expect(body.length).toBeGreaterThan(100);
    expect(application.validate(body, epoch)).toBe(true);
    expect(application.validate(new Uint8Array(0), epoch)).toBe(true);
    expect(application.validate(body.slice(0, -1), epoch)).toBe(false);
    expect(application.validate(Uint8Array.of(1, 2, 3), epoch)).toBe(false);
  });

  it('treats a malformed body in a decision as empty', () => {
    const ok = application.propose(epoch, []).body;
    const included = (body: Uint8Array) =>
      epoch.roster.map((proposer, slot) => ({ slot, proposer, body: slot === 0 ? body : ok }));
    const odd = application.apply(epoch, included(Uint8Array.of(9, 9))).state;
    expect(odd).toEqual(application.apply(epoch, included(new Uint8Array(0))).state);
  });

  it('proposes an empty body under unknown rules', () => {
    const newer = encodeState({ ...genesisStateOf(4), rules: { version: 3, streak: 0 } });
    expect(knowsRules(application.stateOf(newer))).toBe(false);
    expect(knowsRules(application.stateOf(epoch.state))).toBe(true);
    expect(application.propose({ ...epoch, state: newer }, []).body.length).toBe(0);
  });
});

it('one PoP with wildly wrong forecasts does not change the plan', () => {
  const decidedWith = (byzantine: boolean) => {
    const founders = foundersOf(4);
    const applications = founders.map(
      ({ pop }, i) =>
        new ForecastApplication({ self: pop, trust, view: () => viewOf(() => 0, byzantine && i === 2) }),
    );
    let encoded: Uint8Array = encodeState(genesisStateOf(4));
    for (let height = 1; height <= 5; height += 1) {
      const epoch = {
        height,
        chain: 'aa'.repeat(32),
        roster: founders.map(({ pop }) => pop),
        state: encoded,
      };
      const included = applications.map((application, slot) => {
        return { slot, proposer: founders[slot]!.pop, body: application.propose(epoch, []).body };
      });
      encoded = applications[0]!.apply(epoch, included).state;
    }
    const state = applications[0]!.stateOf(encoded);
    return [planOf(state).hash, state.vector];
  };
  expect(decidedWith(true)).toEqual(decidedWith(false));
});

import type { Consensus } from '../../../../protocol/consensus/agreement/agreement.ts';
import { decodeConsensus } from '../../../../protocol/consensus/agreement/messages.ts';
import type { ConsensusEffect, ConsensusInput } from '../../../../protocol/consensus/agreement/steps.ts';
import { popOf } from '../../../sim/consensus/pop.ts';

interface Event {
  readonly at: number;
  readonly to: number;
  readonly input: ConsensusInput;
}

/** Runs consensus machines with instant, reliable disks and links, for tests that need no simulator. */
export class Room {
  /** Whether all messages are dropped. */
  cut = false;
  readonly #machines: readonly Consensus[];
  readonly #timers: number[];
  readonly #proposals: number[][];
  readonly #decisions: number[][];
  #queue: Event[] = [];

  constructor(machines: readonly Consensus[]) {
    this.#machines = machines;
    this.#timers = machines.map(() => Number.POSITIVE_INFINITY);
    this.#proposals = machines.map(() => []);
    this.#decisions = machines.map(() => []);
  }

  /** Returns the time at which a machine first published its proposal, for each height. */
  proposals(index: number): readonly number[] {
    return this.#proposals[index]!;
  }
  decisions(index: number): readonly number[] {
    return this.#decisions[index]!;
  }

  tell(to: number, input: ConsensusInput, at: number): void {
    this.#queue.push({ at, to, input });
  }

  all(input: ConsensusInput, at: number): void {
    for (const to of this.#machines.keys()) this.tell(to, input, at);
  }

  /** Processes all events up to the time `until`. */
  run(until: number): void {
    for (;;) {
      const ticks = this.#timers.map((at, to): Event => ({ at, to, input: { type: 'tick' } }));
      const next = [...this.#queue, ...ticks].reduce((a, b) => (b.at < a.at ? b : a));
      if (next.at > until) return;
      const { to, input, at } = next;
      if (input.type === 'tick') this.#timers[to] = Number.POSITIVE_INFINITY;
      else this.#queue = this.#queue.filter((event) => event !== next);
      const machine = this.#machines[to]!;
      const before = machine.height;
      for (const effect of machine.step(input, at)) this.#carryOut(to, effect, at);
      if (machine.height > before) this.#decisions[to]!.push(at);
    }
  }

  #carryOut(from: number, effect: ConsensusEffect, at: number): void {
    const all = [...this.#machines.keys()].filter((to) => to !== from);
    if (effect.type === 'timer') this.#timers[from] = effect.at;
    else if (effect.type === 'persist') this.tell(from, { type: 'persisted', token: effect.token }, at);
    else if (effect.type === 'send' && !this.cut) {
      const to = all.find((index) => popOf(index) === effect.to);
      if (to !== undefined) this.tell(to, { type: 'direct', from: popOf(from), bytes: effect.bytes }, at);
    } else if (effect.type === 'publish') {
      const message = decodeConsensus(effect.bytes);
      const starts = this.#proposals[from]!;
      if (message.kind === 'propose' && message.height > starts.length) starts.push(at);
      if (this.cut) return;
      for (const to of all) this.tell(to, { type: 'gossip', from: popOf(from), bytes: effect.bytes }, at);
    }
  }
}

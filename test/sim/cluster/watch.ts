import { createHash } from 'node:crypto';
import { expectReply, NOTICES_PROTOCOL } from '../../../protocol/purge/notices/messages.ts';
import type { SimulatedPop } from '../world/pop.ts';
import {
  Broken,
  type Checker,
  type Decision,
  type RequestedPurge,
  type Scene,
  type Served,
} from './facts.ts';

type Hook = Exclude<keyof Checker, 'name' | 'unsettled' | 'unsettledWhenIdle'>;
type Given<H extends Hook> = Parameters<NonNullable<Checker[H]>>;

/** Sends events to all checkers, and records the first violation. */
export class Watch {
  readonly #checkers: readonly Checker[];
  readonly #trace = createHash('sha256');
  readonly #now: () => number;
  /** Purges by id. */
  readonly #purges = new Map<string, RequestedPurge>();
  /** Acknowledgments that arrived before the issuer returned the id of the purge. */
  readonly #early = new Map<string, SimulatedPop[]>();
  broken: string | undefined;
  /** Number of events by hook, so that tests can detect a run in which nothing happened. */
  readonly counts: Record<string, number> = {};

  constructor(checkers: readonly Checker[], now: () => number) {
    this.#checkers = checkers;
    this.#now = now;
  }

  /** Hash of all marked events so far, with their order and times. */
  get trace(): string {
    return this.#trace.copy().digest('hex').slice(0, 16);
  }

  tell<H extends Hook>(hook: H, ...given: Given<H>): void {
    this.counts[hook] = (this.counts[hook] ?? 0) + 1;
    if (this.broken !== undefined) return;
    try {
      for (const checker of this.#checkers)
        (checker[hook] as ((...all: Given<H>) => void) | undefined)?.(...given);
    } catch (error) {
      this.broken = error instanceof Broken ? error.message : `crash: ${(error as Error).stack}`;
    }
  }

  /** Returns the first reason that a checker gives why the cluster has not converged, if any. */
  open(when: 'unsettled' | 'unsettledWhenIdle', scene: Scene): string | undefined {
    for (const checker of this.#checkers) {
      const what = checker[when]?.(scene);
      if (what !== undefined) return `${checker.name}: ${what}`;
    }
    return undefined;
  }

  mark(...what: readonly (string | number)[]): void {
    this.#trace.update(`${this.#now().toFixed(3)} ${what.join(' ')}\n`);
  }

  decided(pop: SimulatedPop, told: Decision): void {
    this.mark('decided', pop.index, told.height, told.hash, told.planHash ?? '');
    this.tell('told', pop, told);
  }

  served(served: Served): void {
    this.mark('served', served.pop.index, served.resource.key, served.status, served.body.length);
    this.tell('served', served);
  }

  /** Records the id of a purge, which is known only once its issuer has replied. */
  issued(id: string, ordered: RequestedPurge): void {
    this.mark('issued', id);
    this.#purges.set(id, ordered);
    for (const pop of this.#early.get(id) ?? []) this.settled(pop, id);
    this.#early.delete(id);
  }

  settled(pop: SimulatedPop, id: string): void {
    const ordered = this.#purges.get(id);
    if (ordered) this.tell('acknowledged', pop, ordered);
    else this.#early.set(id, [...(this.#early.get(id) ?? []), pop]);
  }

  /** Records the acknowledgments in a reply of the notices protocol. */
  replied(pop: SimulatedPop, reply: Uint8Array): void {
    let ids: readonly string[];
    try {
      ids = expectReply(NOTICES_PROTOCOL.reply.decode(reply), 'push').acknowledged;
    } catch {
      // Replies to reconciliation contain no acknowledgments.
      return;
    }
    this.mark('acknowledged', pop.index, ...ids);
    for (const id of ids) this.settled(pop, id);
  }
}

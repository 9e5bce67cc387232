import type { DecidedState } from '../../../protocol/consensus/decision/state.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { EventData } from '../../../protocol/core/ports/events.ts';
import type { PurgeScope } from '../../../protocol/purge/invalidation/scopes.ts';
import type { StalledCall } from '../world/network.ts';
import type { OriginResource } from '../world/origin.ts';
import type { SimulatedPop } from '../world/pop.ts';

/** Events of a simulated cluster, as the checkers observe them. */

/** A decision as a PoP reports it. */
export type Decision = Pick<
  EventData['decision'],
  'height' | 'hash' | 'stateHash' | 'planHash' | 'included' | 'again'
>;

/** A requested purge. */
export interface RequestedPurge {
  readonly scope: PurgeScope;
  readonly soft: boolean;
  /** Oldest version that may be served afterwards, by key: the origin's version at the time of the purge. */
  readonly floors: ReadonlyMap<string, number>;
  readonly at: number;
}

/** A complete response that a client received. */
export interface Served {
  readonly pop: SimulatedPop;
  readonly resource: OriginResource;
  readonly startedAt: number;
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
  /** The Cache-Status header (RFC 9211). */
  readonly cacheStatus: string | undefined;
  /** Whether the PoP had reconciled purges when the request arrived. */
  readonly reconciled: boolean;
}

/** Current state of the cluster, for the checkers. */
export interface Scene {
  /** Virtual time, ms. */
  readonly now: number;
  /** All PoPs except the Byzantine ones. */
  readonly honest: readonly SimulatedPop[];
  readonly resources: readonly OriginResource[];
  /** Whether the origin has ever failed, and whether a disk has. */
  readonly originFailed: boolean;
  readonly disksFailed: boolean;
  /** Whether all catalogues must converge. They need not if Byzantine PoPs corrupt catalogue messages. */
  readonly comparable: boolean;
  /** Whether the scenario has no faults. */
  readonly faultless: boolean;
  /** Honest PoPs that must be members in the end. */
  readonly members: readonly SimulatedPop[];
  /** Expected size of the final roster, including Byzantine PoPs. */
  readonly rosterSize: number;
  /** Number of PoPs whose leave request may have been lost. They can remain members for an hour. */
  readonly unconfirmedLeaves: number;
}

/** Checks one invariant. Its hooks throw `Broken` on a violation. */
export interface Checker {
  readonly name: string;
  /** An honest PoP is starting. */
  started?(pop: SimulatedPop): void;
  /** An honest PoP has read its disk and serves clients. */
  running?(pop: SimulatedPop): void;
  told?(pop: SimulatedPop, decision: Decision): void;
  /** A PoP has applied a decision. `historyBytes` is the size of its demand history. */
  applied?(pop: SimulatedPop, state: DecidedState, historyBytes: number): void;
  ordered?(purge: RequestedPurge): void;
  /** An honest PoP has acknowledged a purge. */
  acknowledged?(pop: SimulatedPop, purge: RequestedPurge): void;
  announced?(): void;
  textSet?(): void;
  served?(served: Served): void;
  /** A PoP has mirrored a response of `size` bytes. */
  mirrored?(pop: SimulatedPop, size: number, source: 'plan' | 'speculative'): void;
  /** An honest PoP has rejected a gossip message of another honest PoP. */
  rejected?(author: SimulatedPop, by: SimulatedPop, topic: string, code: string): void;
  calledStalled?(call: StalledCall): void;
  /** A connection has closed. `slots` is the number of call slots that `by` still has at `at`. */
  disconnected?(by: PopId, at: PopId, slots: number): void;
  /** Called periodically. */
  sampled?(scene: Scene): void;
  /** Returns the reason why the cluster has not converged yet, or undefined if it has. */
  unsettled?(scene: Scene): string | undefined;
  /** Like `unsettled`, for conditions that hold only after client requests have stopped. */
  unsettledWhenIdle?(scene: Scene): string | undefined;
}

/** A violated invariant. The message starts with the name of the checker. */
export class Broken extends Error {
  constructor(checker: string, what: string) {
    super(`${checker}: ${what}`);
  }
}

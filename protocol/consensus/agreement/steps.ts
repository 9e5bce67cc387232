import type { Genesis } from '../../cluster/membership/genesis.ts';
import type { ErrorCode } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import type { Header, SignMessage, VerifyMessage } from './header.ts';
import type { ConsensusMessage, Digest } from './messages.ts';

/** The input of a height, the same at all correct PoPs. */
export interface HeightContext {
  readonly height: number;
  /** Hash of the previous header. */
  readonly chain: Digest;
  /** Members in slot order. */
  readonly roster: readonly PopId[];
  /** The state decided at the previous height. */
  readonly state: Uint8Array;
}

/** A proposal that counts for the height. */
export interface Included {
  readonly slot: number;
  readonly proposer: PopId;
  readonly body: Uint8Array;
}

/** This PoP's proposal. */
export interface Proposed {
  /** At most `bodyLimit(roster.length)` bytes. */
  readonly body: Uint8Array;
  /** The waiting operations that fit into it. */
  readonly carried: readonly Uint8Array[];
}

/**
 * The state machine that the cluster replicates. All methods are pure and synchronous. `apply` must return the same
 * bytes on every machine, because the header contains their hash. Decoded states may be cached by the identity of their
 * array.
 */
export interface Application {
  /** Creates this PoP's proposal. `operations` are waiting to be included, those of this PoP first. */
  propose(context: HeightContext, operations: readonly Uint8Array[]): Proposed;
  /** Whether this PoP accepts a body. PoPs may disagree. Never throws. */
  validate(body: Uint8Array, context: HeightContext, proposer: PopId): boolean;
  /** Returns the state after the height and, if the roster changes, the new one in any order. */
  apply(context: HeightContext, included: readonly Included[]): Transition;
}
export interface Transition {
  readonly state: Uint8Array;
  readonly roster: readonly PopId[] | undefined;
  /** Operations in the included bodies, if known. All PoPs stop proposing them. */
  readonly operations?: readonly Uint8Array[];
}

/**
 * Two different proposals that one PoP signed for one height, in ascending order of ids. Reported once per PoP and
 * height. With `kind: 'evidence'`, it is a roster operation that penalizes the PoP.
 */
export interface Equivocation {
  readonly height: number;
  readonly pop: PopId;
  readonly proposals: readonly [one: SignedProposal, other: SignedProposal];
}
export type SignedProposal = readonly [id: Digest, signature: Uint8Array];

/** Tables in which consensus stores its state. */
export type ConsensusTable = 'own' | 'body' | 'header' | 'snapshot';
/** Writes a record or, if `value` is undefined, deletes it. */
export interface ConsensusWrite {
  readonly table: ConsensusTable;
  readonly key: string;
  readonly value: Uint8Array | undefined;
}
/** All records of a table, by key. */
export type ConsensusRecords = Readonly<Record<ConsensusTable, ReadonlyMap<string, Uint8Array>>>;

export interface Decided {
  readonly header: Header;
  readonly hash: Digest;
  readonly state: Uint8Array;
  /** Members from the next height on. */
  readonly roster: readonly PopId[];
  /** The proposals that counted, as far as this PoP has their bodies; none if `jumped`. */
  readonly included: readonly Included[];
  /** Whether the decision came from a peer, with a certificate. Earlier heights may then be missing. */
  readonly jumped: boolean;
  /** Whether this repeats the last decision after a restart, in case the crash came before it was processed. */
  readonly again: boolean;
}

export type ConsensusInput =
  /** Must be the first input. */
  | { readonly type: 'start' }
  /** Over gossip; `from` is the authenticated author. */
  | { readonly type: 'gossip'; readonly from: PopId; readonly bytes: Uint8Array }
  /** Over a stream from a peer. */
  | { readonly type: 'direct'; readonly from: PopId; readonly bytes: Uint8Array }
  | { readonly type: 'persisted'; readonly token: number }
  | { readonly type: 'not-persisted'; readonly token: number; readonly code: ErrorCode }
  /** A peer has connected. */
  | { readonly type: 'peer'; readonly peer: PopId }
  /**
   * The input of this PoP's next proposal is ready. It proposes immediately or, if it has proposed at the active
   * height, at the start of the next one. Ignored within half an epoch of the last proposal, which other PoPs may have
   * triggered. Without this input, the PoP proposes after one and a half epochs.
   */
  | { readonly type: 'propose' }
  /**
   * An operation for this PoP's next proposals, until it is decided. It replaces a waiting one with the same purpose,
   * such as an older charter. Without a purpose, only identical operations are replaced.
   */
  | { readonly type: 'operation'; readonly operation: Uint8Array; readonly purpose?: string }
  /**
   * This PoP leaves the cluster. Its signed leave request is sent to all members immediately, and they propose it. The
   * process may exit after the sends. With `isUrgent`, the others need its vote, so it proposes at once.
   */
  | { readonly type: 'leaving'; readonly operation: Uint8Array; readonly isUrgent?: boolean }
  /** Decides the next heights without waiting for the epoch. */
  | { readonly type: 'hurry' }
  /** The `join` operation of a PoP that is not in the roster; undefined to stop requesting admission. */
  | { readonly type: 'joining'; readonly operation: Uint8Array | undefined }
  /** The last `timer` has expired. */
  | { readonly type: 'tick' };

export type ConsensusEffect =
  | { readonly type: 'publish'; readonly bytes: Uint8Array }
  | { readonly type: 'send'; readonly to: PopId; readonly bytes: Uint8Array }
  /** Write in order, with fsync, then pass in `persisted`. There is one at a time. */
  | { readonly type: 'persist'; readonly token: number; readonly writes: readonly ConsensusWrite[] }
  /** Pass in `tick` at this time. Replaces the previous timer. */
  | { readonly type: 'timer'; readonly at: number }
  | { readonly type: 'decided'; readonly decided: Decided }
  | { readonly type: 'degraded'; readonly degraded: boolean; readonly height: number }
  /** The cluster decided another state than this PoP computed. It votes no more. */
  | { readonly type: 'diverged'; readonly height: number }
  | { readonly type: 'equivocation'; readonly equivocation: Equivocation }
  | { readonly type: 'fault'; readonly code: ErrorCode; readonly from: PopId | undefined };

export interface ConsensusOptions {
  readonly self: PopId;
  readonly genesis: Genesis;
  /** The roster at height 1. */
  readonly founders: readonly PopId[];
  /** The state before height 1, the same at every PoP. */
  readonly genesisState: Uint8Array;
  readonly application: Application;
  readonly sign: SignMessage;
  readonly verify: VerifyMessage;
  readonly random: Random;
  /** Interval between this PoP's proposals, ms. */
  readonly epochMs: number;
  /** All records on disk. */
  readonly records: ConsensusRecords;
  /** Replaces `decodeConsensus`. The simulator decodes a broadcast once for all receivers. */
  readonly decode?: (bytes: Uint8Array) => ConsensusMessage;
}

import type { ErrorCode, PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { Absence } from './absence.ts';
import type { Acknowledged } from './acknowledgments.ts';
import type { Ledger } from './ledger.ts';
import type { NoticesCall, NoticesReply } from './messages.ts';
import type { Notice, UnverifiedNotice, Verify } from './notice.ts';

/** A request to issue notices. */
export interface NoticeRequest {
  /** Name of the `NoticeKind`. */
  readonly kind: string;
  /** One notice for each body, written and sent together. A peer must acknowledge all of them. */
  readonly bodies: readonly unknown[];
  /** Whether to wait until every connected peer has acknowledged. */
  readonly wait: boolean;
  /** Longest wait, real ms. Default 5,000. */
  readonly waitMs?: number;
}

/** Whether a peer has batches of purges that are `missing` here, or else lacks some that this PoP has issued. */
export type BatchDifference = 'none' | 'missing' | 'undelivered';

/** Inputs of the state machine `Notices`. */
export type NoticesInput =
  /** Answered by `settled` or `refused` with the same token. */
  | { readonly type: 'issue'; readonly token: number; readonly request: NoticeRequest }
  /** A call from a peer. Answered by `reply` or `refused` with the same token. */
  | { readonly type: 'request'; readonly token: number; readonly from: PopId; readonly call: NoticesCall }
  | {
      readonly type: 'answered';
      readonly token: number;
      readonly reply: NoticesReply;
      readonly batches?: BatchDifference;
    }
  /** A batch of purges has taken effect. `unknown`: those that this PoP did not have as notices. */
  | { readonly type: 'batched'; readonly unknown: readonly Pick<Notice, 'issuer' | 'seq'>[] }
  | { readonly type: 'failed'; readonly token: number }
  | { readonly type: 'persisted'; readonly token: number }
  | { readonly type: 'not-persisted'; readonly token: number; readonly code: ErrorCode }
  | { readonly type: 'peer'; readonly peer: PopId; readonly up: boolean }
  /** No other PoP is left with which this one could reconcile. */
  | { readonly type: 'alone' }
  | { readonly type: 'tick' };

/** Effects of the state machine `Notices`. Writes must be carried out in the order in which they are returned. */
export type NoticesEffect =
  /** Write with fsync, puts and removals in one batch, then enter `persisted`. */
  | {
      readonly type: 'persist';
      readonly token: number;
      readonly puts: readonly Notice[];
      readonly removes: readonly Notice[];
    }
  | { readonly type: 'publish'; readonly notices: readonly UnverifiedNotice[] }
  | { readonly type: 'call'; readonly peer: PopId; readonly token: number; readonly call: NoticesCall }
  | { readonly type: 'reply'; readonly token: number; readonly reply: NoticesReply }
  | { readonly type: 'settled'; readonly token: number; readonly result: Acknowledged }
  | { readonly type: 'refused'; readonly token: number; readonly error: PresageError }
  /** These notices have taken effect on this PoP. */
  | { readonly type: 'applied'; readonly notices: readonly Notice[] }
  | { readonly type: 'reconciled'; readonly reconciled: boolean }
  /** A message of a peer, or the notice in it, was not accepted. */
  | { readonly type: 'fault'; readonly code: ErrorCode; readonly from: PopId; readonly notice?: Notice };

export interface NoticesOptions {
  readonly ledger: Ledger;
  readonly verify: Verify;
  /** Whether a PoP has a valid certificate now. */
  readonly certified: (pop: PopId) => boolean;
  /** Whether no peer is configured, so that there is none to reconcile with. */
  readonly standalone: boolean;
  /** Outlives the machine, whose actor may restart. */
  readonly absence: Absence;
  /** PoPs that the cluster knows, connected or not. Those that do not acknowledge are reported as missing. */
  readonly roster: () => readonly PopId[];
  /** Notices that are in effect but not on disk. The first `tick` writes them. */
  readonly unwritten: readonly Notice[];
}

import type { CharterTerms } from '../../cluster/charter/terms.ts';
import type { PopId } from '../../core/ids.ts';
import type { Digest } from '../agreement/messages.ts';
import type { Decided } from '../agreement/steps.ts';
import { type DecidedState, knowsRules, type StateMember } from './state.ts';

/** Summary of a decided height for the daemon. The state itself stays in the planner's thread. */
export interface Decision {
  /** Each generation counts its heights from 1. */
  readonly generation: number;
  readonly height: number;
  /** Hash of the header. It depends on all earlier headers. */
  readonly hash: Digest;
  readonly stateHash: Digest;
  /** Number of proposals that count. */
  readonly included: number;
  /** Members from the next height on. */
  readonly roster: readonly PopId[];
  /** Whether the decision came from a peer, with a certificate. Earlier heights may then be missing. */
  readonly jumped: boolean;
  /** Whether this repeats the last decision after a restart. */
  readonly again: boolean;
  /** Whether this PoP cannot take part because its program does not know the active rules. */
  readonly passive: boolean;
  readonly charter: CharterTerms;
  /** Version of the active list of revocations. */
  readonly banned: number;
  /** Validity of this PoP's certificate; undefined if it is not a member. */
  readonly certificate: Pick<StateMember, 'notBefore' | 'expiry'> | undefined;
}

export function decisionOf(
  { header, hash, roster, jumped, again }: Decided,
  state: DecidedState,
  self: PopId,
  generation: number,
): Decision {
  const own = state.members.find(({ pop }) => pop === self);
  return {
    generation,
    height: header.height,
    hash,
    stateHash: header.stateHash,
    included: header.included.length,
    roster,
    jumped,
    again,
    passive: !knowsRules(state),
    charter: state.charter,
    banned: state.banned.version,
    certificate: own && { notBefore: own.notBefore, expiry: own.expiry },
  };
}

import type { Charter } from '../../cluster/charter/charter.ts';
import type { Delegation } from '../../cluster/membership/delegation.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { newBindings } from '../../sites/secret-bindings.ts';

// What a charter key may do. A signature never ends, so each PoP judges a charter when it arrives, and commands judge
// what PoPs show them in the same way.
//
// CI signs version 8 on the last day of its key, while sin1 is down. When sin1 returns, the key has expired. A date in
// the charter would prove nothing, since the signer writes it. Nor does a decision: consensus includes whatever one
// member proposes. So sin1 takes version 8 once enough peers, its *witnesses*, say that they obey it.

/** Maximum rise of the version by a charter key, which could otherwise use up all versions. */
export const VERSION_STEP_MAX = 1_000;

export interface KeyStatus {
  /** Unix ms. */
  readonly now: number;
  isRevoked(key: PopId): boolean;
}

/** Returns how many of `pops` must say the same: more than a third, and never one alone. */
export const witnessesAmong = (pops: number): number => Math.max(2, Math.floor(pops / 3) + 1);

/** Returns why a charter key can sign no more. */
export function endOf(
  { key, expiry }: Delegation,
  { now, isRevoked }: KeyStatus,
): 'revoked' | 'expired' | undefined {
  if (isRevoked(key)) return 'revoked';
  return now >= expiry ? 'expired' : undefined;
}

/** Returns why the signer of a charter may not put it in the place of `active`. Without a signer, it is the operator's. */
export function objectionTo(
  { charter, signer }: { readonly charter: Charter; readonly signer?: Delegation | undefined },
  active: Charter,
  status: KeyStatus,
): PresageError | undefined {
  if (!signer) return undefined;
  const refusal = (what: string) =>
    new PresageError('OPERATOR_REFUSED', `the charter key ${signer.name} ${what}`, {
      remedy: 'Apply this change with operator.key.',
    });
  const end = endOf(signer, status);
  if (end) return refusal(`is ${end}`);
  if (charter.version > active.version + VERSION_STEP_MAX)
    return refusal(`cannot raise the version from ${active.version} to ${charter.version}`);
  const [binding] = newBindings(active, charter);
  return binding === undefined ? undefined : refusal(`may not send ${binding}`);
}

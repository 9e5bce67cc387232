import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { FOUNDERS_MAX, type Founder } from './founders.ts';
import { FIRST_GENERATION, type MemberDraft, type MemberList, type RetiredPop, retires } from './members.ts';

/** A PoP that the operator or the cluster knows, and that is not revoked. */
export interface KnownPop extends Founder {
  /** Whether it has replied to the operator. */
  readonly isRunning: boolean;
}

export interface Succession {
  /** The newest list that the operator or a PoP has. */
  readonly previous: MemberList | undefined;
  /** Each PoP once. */
  readonly pops: readonly KnownPop[];
  readonly retiring: readonly RetiredPop[];
  /** The first members, if the operator names them. */
  readonly chosen?: readonly PopId[] | undefined;
  /** Unix ms. */
  readonly now: number;
}

/**
 * Returns the list of the next generation. It starts with the PoPs that run, so that it has a quorum at once, or with
 * all if none has replied. Throws `CONFIG_INVALID` if no PoP is left.
 */
export function nextMembers({ previous, pops, retiring, chosen, now }: Succession): MemberDraft {
  const retired = new Map([...(previous?.retired ?? []), ...retiring].map(({ pop, name }) => [pop, name]));
  const left = pops.filter(({ certificate }) => !retired.has(certificate.pop));
  for (const one of left) if (isSuperseded(one, left)) retired.set(one.certificate.pop, one.certificate.name);
  const candidates = left.filter(({ certificate }) => !retired.has(certificate.pop));
  const members = chosen
    ? candidates.filter(({ certificate }) => chosen.includes(certificate.pop))
    : ableToDecide(candidates, now);
  if (members.length === 0) {
    throw new PresageError('CONFIG_INVALID', 'the cluster would have no PoP left', {
      remedy: 'Add another PoP first, or give this one a new key with `presage keys replace`.',
    });
  }
  return {
    generation: { number: (previous?.generation ?? FIRST_GENERATION).number + 1, at: Math.floor(now) },
    members: members.slice(0, FOUNDERS_MAX),
    retired: [...retired].map(([pop, name]) => ({ pop, name })),
  };
}

/** Returns the PoPs that a list retires and the one before it did not. */
export const newlyRetired = (list: MemberDraft, previous: MemberList | undefined): RetiredPop[] =>
  list.retired.filter(({ pop }) => !retires(previous, pop));

/** Whether a silent PoP has lost its name to another key. Earlier releases replaced a PoP without retiring it. */
const isSuperseded = ({ certificate: own, isRunning }: KnownPop, pops: readonly KnownPop[]): boolean =>
  !isRunning &&
  pops.some(
    (other) =>
      other.certificate.name === own.name && (other.isRunning || other.certificate.notBefore > own.notBefore),
  );

function ableToDecide(pops: readonly KnownPop[], now: number): readonly KnownPop[] {
  const running = pops.filter(({ isRunning }) => isRunning);
  const likely = running.length > 0 ? running : pops;
  const valid = likely.filter(({ certificate }) => certificate.expiry > now);
  // Expired PoPs refuse each other, but one can decide alone.
  return valid.length > 0 ? valid : likely.slice(0, 1);
}

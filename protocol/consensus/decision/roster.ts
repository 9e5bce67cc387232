import * as v from 'valibot';
import { openTerms, signerOf, TERMS_BYTES } from '../../cluster/charter/terms.ts';
import { inspectCertificate } from '../../cluster/membership/certificate.ts';
import type { Genesis, TrustAnchor } from '../../cluster/membership/genesis.ts';
import type { Generation } from '../../cluster/membership/members.ts';
import { isDecidable, verifyRevocations } from '../../cluster/membership/revocation.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { byBytes, quotient } from '../../core/math/integers.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { variants } from '../../core/wire/fields.ts';
import { converted, pack, type Value } from '../../core/wire/packing.ts';
import { bytes, popId, sha256, uint } from '../../core/wire/schemas.ts';
import { proposeStatement } from '../agreement/header.ts';
import { OPERATION_BYTES } from './proposal.ts';
import { type DecidedState, memberOf, type StateMember } from './state.ts';

// Membership. The roster lists the PoPs that vote, and the quorum follows from its size. If each PoP edited its own
// roster, two sides of a partition could both find a quorum. So the roster is part of the decided state, and changes
// travel as signed operations inside proposals.
//
// A new PoP sends its certificate to some members, which add a `join` to their proposals. Once a decision has added it,
// it votes from the next height on. If none of its proposals is included for an hour's worth of epochs, it is evicted,
// so that dead PoPs do not count toward the quorum forever.
//
// - Each operation carries its proof: a signature of the operator, or of the PoP that it concerns.
// - The roster never becomes empty, and evictions for long absence leave at least `EVICTION_FLOOR` members.
// - Without a quorum, the roster cannot change. The operator can then start a new generation of consensus from a signed
//   list (`cluster/membership/members.ts`).

/** Time without inclusion after which a PoP is evicted, ms. */
const EVICTION_MS = 3_600_000;
/** Minimum number of members that evictions leave. */
const EVICTION_FLOOR = 4;
/** Number of heights within which a new member must be included, or it is evicted. */
const JOIN_PROOF_HEIGHTS = 3;
/** Number of heights for which a PoP that signed two proposals has the lowest weight. */
const PENALTY_HEIGHTS = 1_000;
const ROSTER_MAX = 512;

/** A generation of consensus after that of the founders. */
export interface LaterGeneration extends Generation {
  /** PoPs that cannot join. */
  readonly retired: readonly PopId[];
}

/** The keys that operations are verified with. They never change during a generation. */
export interface ClusterTrust extends TrustAnchor {
  readonly generation?: LaterGeneration | undefined;
  /** Whether `pop` signed `message`. Never throws. */
  readonly verify: (pop: PopId, message: Uint8Array, signature: Uint8Array) => boolean;
}

/** Returns what PoPs sign their votes and leave requests for. The operator's documents are signed for the genesis. */
export const chainIdOf = ({ genesis, generation }: Pick<ClusterTrust, 'genesis' | 'generation'>): Genesis =>
  generation?.id ?? genesis;

const document = bytes(OPERATION_BYTES, 1);
const signature = bytes(64, 64);
const signedId = v.strictTuple([sha256, signature]);

const operationRow = variants('kind', {
  /** The certificate of a new PoP, or a new certificate of a member. */
  join: { code: v.literal(1), certificate: document },
  /** Signed by the PoP that leaves; valid at heights `from` to `to`. */
  leave: { code: v.literal(2), pop: popId, from: uint(), to: uint(), signature },
  /** The operator's list of revocations. */
  ban: { code: v.literal(3), revocations: document },
  /** The operator's terms of a charter. They contain the hash by which PoPs request the document. */
  charter: { code: v.literal(4), terms: bytes(TERMS_BYTES, 1) },
  /** SHA-256 and signature of two proposals that one PoP signed for one height. */
  evidence: { code: v.literal(5), pop: popId, height: uint(), first: signedId, second: signedId },
});
type Row = Value<typeof operationRow>;
type Signed = Value<typeof signedId>;

export type RosterOperation =
  | Exclude<Row, { kind: 'evidence' }>
  | {
      readonly kind: 'evidence';
      readonly pop: PopId;
      readonly height: number;
      readonly proposals: readonly [Signed, Signed];
    };

const schema = converted(
  operationRow,
  (row): RosterOperation => {
    if (row.kind !== 'evidence') return row;
    const { first, second, ...evidence } = row;
    return { ...evidence, proposals: [first, second] };
  },
  (one) => (one.kind === 'evidence' ? { ...one, first: one.proposals[0], second: one.proposals[1] } : one),
);

export const encodeOperation = (operation: RosterOperation): Uint8Array => encode(pack(schema, operation));

/** Throws `WIRE_*`. */
export const decodeOperation = (encoded: Uint8Array): RosterOperation =>
  decode(encoded, {
    name: 'operation',
    maxBytes: OPERATION_BYTES,
    depth: 2,
    elements: 12,
    schema,
  });

/** The bytes that a PoP signs to leave at heights `from` to `to`. */
export function leaveStatement(genesis: Genesis, from: number, to: number): Uint8Array {
  const message = Buffer.alloc(8 + 32 + 8 + 8);
  message.write('leave', 'latin1');
  message.write(genesis, 8, 'hex');
  message.writeBigUInt64BE(BigInt(from), 40);
  message.writeBigUInt64BE(BigInt(to), 48);
  return message;
}

/** Number of heights without inclusion after which a PoP is evicted. */
export const evictionHeights = (epochMs: number): number => quotient(EVICTION_MS + epochMs - 1, epochMs);

/** The parts of the state that operations and time change. */
export type RosterChange = Pick<DecidedState, 'members' | 'banned' | 'charter'>;

type RosterInput = RosterChange & Pick<DecidedState, 'clock' | 'height'>;

/** The effects of one height's operations on the state before it. */
class OperationEffects {
  readonly members: Map<PopId, StateMember>;
  /** Members made from new certificates: of new PoPs, and of members that renew theirs. */
  readonly joins = new Map<PopId, StateMember>();
  readonly leaving = new Set<PopId>();
  banned: DecidedState['banned'];
  charter: DecidedState['charter'];
  readonly #state: RosterInput;
  readonly #trust: ClusterTrust;

  constructor(state: RosterInput, trust: ClusterTrust) {
    this.members = new Map(state.members.map((member) => [member.pop, member]));
    this.banned = state.banned;
    this.charter = state.charter;
    this.#state = state;
    this.#trust = trust;
  }

  /** Ignores operations that are outdated. Throws a `PresageError` for invalid ones. */
  apply(operation: RosterOperation): void {
    const { operatorKey, genesis } = this.#trust;
    switch (operation.kind) {
      case 'join':
        this.#join(operation.certificate);
        return;
      case 'leave':
        this.#leave(operation);
        return;
      case 'ban': {
        const { version, revoked } = verifyRevocations(operation.revocations, operatorKey, genesis);
        if (version <= this.banned.version || !isDecidable(operation.revocations)) return;
        this.banned = { version, pops: [...new Set(revoked.map(({ pop }) => pop))].sort(byBytes) };
        return;
      }
      case 'charter': {
        const terms = openTerms(operation.terms, operatorKey, genesis);
        const signer = signerOf(operation.terms, operatorKey, genesis);
        if (signer && this.banned.pops.includes(signer.key)) return;
        if (terms.version > this.charter.version) this.charter = terms;
        return;
      }
      case 'evidence':
        this.#penalize(operation);
    }
  }

  #join(certificate: Uint8Array): void {
    const { operatorKey, genesis } = this.#trust;
    const member = memberOf(inspectCertificate(certificate, operatorKey, genesis), certificate, 0);
    if (member.expiry <= this.#state.clock.at || this.#trust.generation?.retired.includes(member.pop)) return;
    const known = this.joins.get(member.pop) ?? this.members.get(member.pop);
    if (known === undefined || isNewer(member, known)) this.joins.set(member.pop, member);
  }

  #leave({ pop, from, to, signature: signed }: Extract<RosterOperation, { kind: 'leave' }>): void {
    const { height } = this.#state;
    if (height < from || height > to || !this.members.has(pop)) return;
    if (this.#trust.verify(pop, leaveStatement(chainIdOf(this.#trust), from, to), signed))
      this.leaving.add(pop);
  }

  #penalize(evidence: Extract<RosterOperation, { kind: 'evidence' }>): void {
    const { height } = this.#state;
    const member = this.members.get(evidence.pop);
    const until = evidence.height + PENALTY_HEIGHTS;
    if (member === undefined || evidence.height > height) return;
    if (until <= Math.max(member.penaltyUntil, height) || !isValidEvidence(evidence, this.#trust)) return;
    this.members.set(member.pop, { ...member, weight: 1, penaltyUntil: until });
  }
}

/**
 * Applies the operations of a height in the order of their bytes, then expiry, evictions and joins. Operations that are
 * malformed, badly signed or outdated have no effect.
 */
export function applyOperations(
  state: RosterInput,
  operations: readonly Uint8Array[],
  trust: ClusterTrust,
): RosterChange {
  const effects = new OperationEffects(state, trust);
  const distinct = new Map(operations.map((one) => [one.toHex(), one]));
  for (const [, operation] of [...distinct].sort(([a], [b]) => byBytes(a, b))) {
    try {
      effects.apply(decodeOperation(operation));
    } catch (error) {
      if (!(error instanceof PresageError)) throw error;
    }
  }
  const { members, joins, leaving, banned, charter } = effects;
  renewCertificates(members, joins);
  const revoked = new Set(banned.pops);
  const remains = ({ pop, expiry }: StateMember) =>
    !revoked.has(pop) && !leaving.has(pop) && expiry > state.clock.at;
  const remaining = [...members.values()].filter(remains);
  // An empty roster could decide nothing more, not even a renewal, so all members stay.
  const evictAfter = evictionHeights(charter.epochMs);
  const kept = evict(remaining.length > 0 ? remaining : [...members.values()], evictAfter);
  const room = Math.min(Math.max(1, state.members.length >> 3), ROSTER_MAX - kept.length);
  const joiners = [...joins.values()]
    .filter(({ pop }) => !members.has(pop) && !revoked.has(pop))
    .sort((a, b) => byBytes(a.pop, b.pop))
    .slice(0, Math.max(0, room))
    .map((member) => ({ ...member, missed: Math.max(0, evictAfter - JOIN_PROOF_HEIGHTS) }));
  return { members: [...kept, ...joiners].sort((a, b) => byBytes(a.pop, b.pop)), banned, charter };
}

const isNewer = (a: StateMember, b: StateMember): boolean =>
  a.notBefore > b.notBefore ||
  (a.notBefore === b.notBefore &&
    (a.expiry > b.expiry || (a.expiry === b.expiry && a.certificate > b.certificate)));

/** Replaces the fields of members that come from their certificates, where there is a newer one. */
function renewCertificates(members: Map<PopId, StateMember>, joins: ReadonlyMap<PopId, StateMember>): void {
  for (const [pop, fresh] of joins) {
    const member = members.get(pop);
    if (member === undefined) continue;
    const { missed, weight, penaltyUntil, cap, age } = member;
    members.set(pop, { ...fresh, missed, weight, penaltyUntil, cap, age });
  }
}

/** Removes the PoPs that were not included for `limit` heights, those that are longest absent first. */
function evict(members: readonly StateMember[], limit: number): StateMember[] {
  const absent = members
    .filter(({ missed }) => missed >= limit)
    .sort((a, b) => b.missed - a.missed || byBytes(a.pop, b.pop))
    .slice(0, Math.max(0, members.length - EVICTION_FLOOR));
  const evicted = new Set(absent.map(({ pop }) => pop));
  return members.filter(({ pop }) => !evicted.has(pop));
}

function isValidEvidence(
  { pop, height, proposals }: Extract<RosterOperation, { kind: 'evidence' }>,
  trust: ClusterTrust,
): boolean {
  const [[one], [other]] = proposals;
  if (one === other) return false;
  return proposals.every(([digest, sig]) =>
    trust.verify(pop, proposeStatement(chainIdOf(trust), height, digest), sig),
  );
}

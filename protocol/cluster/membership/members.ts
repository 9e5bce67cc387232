import { hash, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { record } from '../../core/wire/fields.ts';
import { bytes, popId, rows, uint } from '../../core/wire/schemas.ts';
import { CERTIFICATE_BYTES, inspectCertificate, popName } from './certificate.ts';
import { openDocument, signDocument } from './envelope.ts';
import { FOUNDERS_BYTES, FOUNDERS_MAX, type Founder } from './founders.ts';
import { type Genesis, genesisSchema } from './genesis.ts';

/**
 * A list of members, with which the operator restarts consensus. The founders are generation 1, and each list begins
 * a further one. No PoP can do this by itself, because it cannot tell a dead peer from one that it does not reach.
 */

/** A PoP whose key no longer belongs to the cluster. Unlike with a revoked one, what it has signed stays trusted. */
export interface RetiredPop {
  readonly pop: PopId;
  readonly name: string;
}

/** Orders member lists, and keeps the votes of different lists apart. */
export interface Generation {
  readonly number: number;
  /** When the list was signed, Unix ms. Two lists have one number if the operator's directory was restored in between. */
  readonly at: number;
  /** SHA-256 of the signed list. Votes are signed for it instead of the genesis, so that they count in no other generation. */
  readonly id: Genesis;
}

export interface MemberList {
  readonly generation: Generation;
  /** The PoPs with which consensus starts. Those that are neither here nor retired join by themselves. */
  readonly members: readonly Founder[];
  /** All PoPs that were ever retired. */
  readonly retired: readonly RetiredPop[];
  readonly signed: Uint8Array;
}

/** What the operator signs. */
export interface MemberDraft extends Pick<MemberList, 'members' | 'retired'> {
  readonly generation: Omit<Generation, 'id'>;
}

export const FIRST_GENERATION: Generation = { number: 1, at: 0, id: '0'.repeat(64) as Genesis };

const RETIRED_MAX = 2_048;
export const MEMBERS_BYTES = FOUNDERS_BYTES + RETIRED_MAX * 128;

const KIND = {
  domain: 'presage/members/1',
  maxBytes: MEMBERS_BYTES,
  code: 'MEMBERS_INVALID',
  depth: 3,
  elements: FOUNDERS_MAX + 3 * RETIRED_MAX + 8,
  schema: record({
    format: v.literal(1),
    genesis: genesisSchema,
    number: v.pipe(uint(), v.minValue(2)),
    at: uint(),
    certificates: v.pipe(rows(bytes(CERTIFICATE_BYTES, 1), FOUNDERS_MAX), v.minLength(1)),
    retired: rows(record({ pop: popId, name: popName }), RETIRED_MAX),
  }),
} as const;

export const isLater = (a: Generation, b: Generation): boolean =>
  (a.number - b.number || a.at - b.at || Number(a.id > b.id)) > 0;

export const retires = (list: Pick<MemberList, 'retired'> | undefined, pop: PopId): boolean =>
  list?.retired.some((one) => one.pop === pop) === true;

/** Signs a list with the operator's private key. Throws `MEMBERS_INVALID`. */
export function issueMembers(draft: MemberDraft, genesis: Genesis, operator: KeyObject): Uint8Array {
  const certificates = draft.members.map(({ signed }) => signed);
  return signDocument(KIND, { ...draft.generation, genesis, certificates, retired: draft.retired }, operator);
}

/** Verifies a signed list. Ignores the dates of its certificates, because it outlives them. Throws `MEMBERS_INVALID`. */
export function verifyMembers(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): MemberList {
  const { genesis: own, number, at, certificates, retired } = openDocument(KIND, signed, operatorKey);
  if (own !== genesis) throw new PresageError('MEMBERS_INVALID', 'the list belongs to another cluster');
  const members = certificates.map((one): Founder => {
    try {
      return { certificate: inspectCertificate(one, operatorKey, genesis), signed: one };
    } catch (error) {
      throw new PresageError('MEMBERS_INVALID', (error as Error).message, {}, error);
    }
  });
  const pops = [...members.map(({ certificate }) => certificate), ...retired].map(({ pop }) => pop);
  if (new Set(pops).size < pops.length) throw new PresageError('MEMBERS_INVALID', 'a PoP is listed twice');
  return { generation: { number, at, id: hash('sha256', signed) as Genesis }, members, retired, signed };
}

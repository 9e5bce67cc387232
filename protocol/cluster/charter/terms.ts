import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { decode, encode, messageSpec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { bytes, sha256, uint } from '../../core/wire/schemas.ts';
import { DELEGATION_BYTES, type Delegation, openDelegation } from '../membership/delegation.ts';
import { openDocument, signDocument } from '../membership/envelope.ts';
import { type Genesis, genesisSchema } from '../membership/genesis.ts';
import { publicKeyOf } from '../membership/pop-key.ts';

/**
 * The signed part of a charter. It contains the hash of the document, so PoPs can agree on a charter before they have
 * received all of it.
 */
export interface CharterTerms {
  /** Rises with every change; 0 before a charter has been decided. */
  readonly version: number;
  /** SHA-256 of the document, 64 hex digits; zeros if there is none. */
  readonly hash: string;
  readonly epochMs: number;
  /** Number of PoPs that forecast each key; 0 turns committees off. */
  readonly committee: number;
}

/** Limits of the epoch. A shorter one leaves no time to agree; a longer one reacts too late. */
export const EPOCH_MIN_MS = 200;
export const EPOCH_MAX_MS = 600_000;
/** Default number of PoPs that forecast each key. */
export const COMMITTEE_SIZE = 13;
/** Maximum size of a committee. Larger ones would save little. */
export const COMMITTEE_MAX = 255;
/** Epoch until a charter is decided. */
const DEFAULT_EPOCH_MS = 30_000;

export const NO_CHARTER: CharterTerms = {
  version: 0,
  hash: '0'.repeat(64),
  epochMs: DEFAULT_EPOCH_MS,
  committee: COMMITTEE_SIZE,
};

/** Maximum size of the encoded terms. */
export const TERMS_BYTES = 512;
const KIND = {
  domain: 'presage/charter-terms/1',
  maxBytes: TERMS_BYTES,
  code: 'CHARTER_INVALID',
  depth: 1,
  elements: 8,
  schema: record({
    format: v.literal(1),
    genesis: genesisSchema,
    version: v.pipe(uint(), v.minValue(1)),
    hash: sha256,
    epochMs: v.pipe(uint(EPOCH_MAX_MS), v.minValue(EPOCH_MIN_MS)),
    committee: uint(COMMITTEE_MAX),
  }),
} as const;

/** The feature of a charter that a charter key has signed. Earlier releases verify only the operator's own key. */
export const DELEGATED = 'charterKey';
/** Such terms are `[DELEGATED, delegation, signed terms]`, and so start with this byte. */
const THREE_ELEMENTS = 0x93;
const DELEGATED_TERMS = messageSpec(
  'delegated terms',
  v.strictTuple([v.literal(DELEGATED), bytes(DELEGATION_BYTES), bytes(TERMS_BYTES)]),
);

/** Signs terms with the operator's key, or with a charter key and its `delegation`. Throws `CHARTER_INVALID`. */
export function issueTerms(
  terms: CharterTerms,
  genesis: Genesis,
  key: KeyObject,
  delegation?: Uint8Array,
): Uint8Array {
  const signed = signDocument(KIND, { ...terms, genesis }, key);
  return delegation ? encode([DELEGATED, delegation, signed]) : signed;
}

function unwrap(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): [Uint8Array, Delegation?] {
  if (signed[0] !== THREE_ELEMENTS) return [signed];
  try {
    const [, delegation, inner] = decode(signed, DELEGATED_TERMS);
    return [inner, openDelegation(delegation, operatorKey, genesis)];
  } catch (error) {
    throw new PresageError('CHARTER_INVALID', (error as Error).message, {}, error);
  }
}

/**
 * Returns the charter key that terms name, if any. It may have expired; `admin/operator/authority.ts` says
 * what follows from that. Throws `CHARTER_INVALID`.
 */
export const signerOf = (
  signed: Uint8Array,
  operatorKey: Uint8Array,
  genesis: Genesis,
): Delegation | undefined => unwrap(signed, operatorKey, genesis)[1];

/** Verifies signed terms of this cluster. Throws `CHARTER_INVALID`. */
export function openTerms(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): CharterTerms {
  const [inner, signer] = unwrap(signed, operatorKey, genesis);
  const key = signer ? publicKeyOf(signer.key) : operatorKey;
  const { genesis: own, ...terms } = openDocument(KIND, inner, key);
  if (own !== genesis) throw new PresageError('CHARTER_INVALID', 'the charter belongs to another cluster');
  return terms;
}

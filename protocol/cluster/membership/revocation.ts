import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { revocationWithoutSince } from '../../core/legacy/revocations.ts';
import { optional, record } from '../../core/wire/fields.ts';
import { converted, same, type Wire } from '../../core/wire/packing.ts';
import { popId, rows, text, uint } from '../../core/wire/schemas.ts';
import { openDocument, openEnvelope, readBody, signDocument } from './envelope.ts';
import { type Genesis, genesisSchema } from './genesis.ts';

/** PoPs that the operator has revoked permanently. Lists add up; see `RevocationSet`. */
export interface RevocationList {
  readonly genesis: Genesis;
  readonly version: number;
  readonly revoked: readonly Revocation[];
}
export interface Revocation {
  readonly pop: PopId;
  /** Unix ms. */
  readonly at: number;
  readonly reason: string;
  /** Time from which the PoP may have been compromised, Unix ms. By default, none of its replicas is trusted. */
  readonly since?: number;
}

/** Maximum number of revoked PoPs. */
const REVOCATION_ROWS = 1024;
export const REVOCATION_BYTES = 256 * 1024;

const row = converted(
  record({ pop: popId, at: uint(), reason: text(100), since: optional(uint()) }),
  ({ since, ...revocation }): Revocation => (since === undefined ? revocation : { ...revocation, since }),
  same,
);
const kindWith = (rowSchema: Wire<Revocation>) =>
  ({
    domain: 'presage/revocation/1',
    maxBytes: REVOCATION_BYTES,
    code: 'ADMIT_CERTIFICATE',
    depth: 3,
    elements: 5 * REVOCATION_ROWS + 8,
    schema: record({
      format: v.literal(1),
      genesis: genesisSchema,
      version: uint(),
      revoked: rows(rowSchema, REVOCATION_ROWS),
    }),
  }) as const;
const KIND = kindWith(row);
const ANY_FORMAT = kindWith(v.union([row, revocationWithoutSince]));

/** Signs a list with the operator's private key. */
export function issueRevocations(list: RevocationList, operator: KeyObject): Uint8Array {
  return signDocument(KIND, list, operator);
}

/** Throws `ADMIT_CERTIFICATE` if the list is malformed, badly signed or belongs to another cluster. */
export function verifyRevocations(
  bytes: Uint8Array,
  operatorKey: Uint8Array,
  genesis: Genesis,
): RevocationList {
  const list = openDocument(ANY_FORMAT, bytes, operatorKey);
  if (list.genesis !== genesis) {
    throw new PresageError('ADMIT_CERTIFICATE', 'the revocation list belongs to another cluster');
  }
  return list;
}

/**
 * Whether a list has today's format. Consensus ignores older ones: some releases cannot read them, and would compute
 * another roster. Connections obey them all the same, and the roster evicts the absent PoPs.
 */
export function isDecidable(bytes: Uint8Array): boolean {
  try {
    readBody(KIND, openEnvelope(KIND, bytes).body);
    return true;
  } catch {
    return false;
  }
}

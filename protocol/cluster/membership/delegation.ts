import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { record } from '../../core/wire/fields.ts';
import { popId, text, uint } from '../../core/wire/schemas.ts';
import { openDocument, signDocument } from './envelope.ts';
import { type Genesis, genesisSchema } from './genesis.ts';

/** The operator's permission for another key, a charter key, to sign charters and nothing else. */
export interface Delegation {
  /** The public key as a peer id, by which the revocation list can name it. */
  readonly key: PopId;
  readonly name: string;
  /** Unix ms. */
  readonly expiry: number;
}

export const DELEGATION_BYTES = 256;
export const DELEGATE_NAME = /^[a-z0-9][a-z0-9-]{0,31}$/;

const KIND = {
  domain: 'presage/charter-key/1',
  maxBytes: DELEGATION_BYTES,
  code: 'OPERATOR_REFUSED',
  depth: 1,
  elements: 6,
  schema: record({
    format: v.literal(1),
    genesis: genesisSchema,
    key: popId,
    name: v.pipe(text(32), v.regex(DELEGATE_NAME, 'name of a charter key')),
    expiry: uint(8.64e15),
  }),
} as const;

export const issueDelegation = (delegation: Delegation, genesis: Genesis, operator: KeyObject): Uint8Array =>
  signDocument(KIND, { ...delegation, genesis }, operator);

/** Verifies the signature of a delegation, but neither its expiry nor revocations. Throws `OPERATOR_REFUSED`. */
export function openDelegation(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): Delegation {
  const { genesis: own, ...delegation } = openDocument(KIND, signed, operatorKey);
  if (own !== genesis) throw new PresageError('OPERATOR_REFUSED', 'the charter key is for another cluster');
  return delegation;
}

/** Throws `OPERATOR_REFUSED` if a charter key has expired at `now`, or was revoked. */
export function checkDelegation(
  { key, name, expiry }: Delegation,
  now: number,
  isRevoked: (key: PopId) => boolean,
): void {
  if (isRevoked(key)) throw new PresageError('OPERATOR_REFUSED', `the charter key ${name} was revoked`);
  if (now < expiry) return;
  const at = new Date(expiry).toISOString();
  throw new PresageError('OPERATOR_REFUSED', `the charter key ${name} expired at ${at}`);
}

import { hash, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { openDocument, signDocument } from '../../cluster/membership/envelope.ts';
import { publicKeyOf } from '../../cluster/membership/pop-key.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { bytes, sha256 } from '../../core/wire/schemas.ts';
import { PAYLOAD_BYTES } from './calls.ts';

// Proof of who has replied. On a direct connection, the PoP has signed the handshake. But a PoP that passes an order on
// could invent the reply. So the target signs a *receipt*: its outcome, with the hash of the order. The order contains
// the delivered document and a nonce, so a receipt fits no other call.

/** Prefix of the name of an order that demands a receipt. */
export const WITH_RECEIPT = 'receipt:';

const KIND = {
  domain: 'presage/receipt/1',
  maxBytes: PAYLOAD_BYTES,
  code: 'ADMIT_IDENTITY',
  depth: 1,
  elements: 3,
  schema: v.strictTuple([sha256, bytes(PAYLOAD_BYTES)]),
} as const;

export const signReceipt = (order: Uint8Array, outcome: Uint8Array, key: KeyObject): Uint8Array =>
  signDocument(KIND, [hash('sha256', order), outcome], key);

/** Returns the outcome that `pop` has signed for this order. Throws `ADMIT_IDENTITY`. */
export function openReceipt(receipt: Uint8Array, order: Uint8Array, pop: PopId): Uint8Array {
  const [digest, outcome] = openDocument(KIND, receipt, publicKeyOf(pop));
  if (digest === hash('sha256', order)) return outcome;
  throw new PresageError(KIND.code, 'the receipt is for another call');
}

import * as v from 'valibot';
import { decode } from '../wire/codec.ts';
import { bytes, rows, text, uint } from '../wire/schemas.ts';

const LIMITS = { name: 'peer record 1', maxBytes: 8_192, depth: 2, elements: 32 };
const ENVELOPE = { ...LIMITS, schema: v.strictTuple([bytes(LIMITS.maxBytes), bytes(64, 64)]) };
const BODY = {
  ...LIMITS,
  schema: v.strictTuple([v.literal(1), bytes(LIMITS.maxBytes), uint(), rows(text(128), 8)]),
};

/**
 * Reads the signed certificate and the addresses in a stored peer record of version 1, which was verified before it was
 * stored. Throws `WIRE_*`.
 */
export function readPeerAddresses1(signed: Uint8Array): {
  readonly certificate: Uint8Array;
  readonly addresses: readonly string[];
} {
  const [body] = decode(signed, ENVELOPE);
  const [, certificate, , addresses] = decode(body, BODY);
  return { certificate, addresses };
}

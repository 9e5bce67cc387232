import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { merged, optional, record } from '../../core/wire/fields.ts';
import type { Wire } from '../../core/wire/packing.ts';
import { bytes, popId, regionId, rows, uint } from '../../core/wire/schemas.ts';
import { popName } from '../membership/certificate.ts';
import { openEnvelope, readBody, signDocument, signEnvelope } from '../membership/envelope.ts';
import type { TrustAnchor } from '../membership/genesis.ts';
import { popIdOf, publicKeyOf, verifyBody } from '../membership/pop-key.ts';
import { recipientKeyOf } from './grant.ts';
import { checkExpiry, INVITATION_BYTES, type Invitation, openInvitation, type Token } from './invitation.ts';

/** The fields that a machine requests for its certificate. The operator may override them. */
export interface RequestedFields {
  readonly name: string;
  readonly region?: string | undefined;
  readonly addresses?: readonly string[] | undefined;
  readonly http?: number | undefined;
  readonly https?: number | undefined;
  readonly dns?: number | undefined;
}

/**
 * A request for a certificate. It has two signatures: that of the invitation's key proves that the sender has the
 * token, and that of the PoP's key stops a thief of the token from using the id of another machine.
 */
export interface JoinRequest {
  readonly invitation: Invitation;
  readonly pop: PopId;
  /** Public key for which the grant is encrypted. */
  readonly recipientKey: Uint8Array;
  readonly fields: RequestedFields;
}

export const REQUEST_BYTES = 4096;
const ADDRESSES_MAX = 16;

const port = optional(uint(65_535));
const BY_POP = {
  domain: 'presage/join-request/1',
  maxBytes: REQUEST_BYTES,
  code: 'JOIN_REQUEST',
  depth: 2,
  elements: ADDRESSES_MAX + 16,
  schema: record({
    invited: bytes(INVITATION_BYTES),
    pop: popId,
    recipientKey: bytes(32, 32),
    name: popName,
    region: optional<Wire<string>>(regionId),
    addresses: optional(rows(v.pipe(v.string(), v.ip()), ADDRESSES_MAX)),
    ports: merged({ http: port, https: port, dns: port }),
  }),
} as const;
const BY_TOKEN = { domain: 'presage/join-proof/1', maxBytes: REQUEST_BYTES, code: 'JOIN_REQUEST' } as const;

/** Signs a request with the PoP's private key and the token. Throws `JOIN_REQUEST` for invalid fields. */
export function signRequest(fields: RequestedFields, key: KeyObject, token: Token): Uint8Array {
  const body = { ...fields, invited: token.signed, pop: popIdOf(key), recipientKey: recipientKeyOf(key) };
  return signEnvelope(BY_TOKEN, signDocument(BY_POP, body, key), token.key);
}

/** Verifies a request at `now`, Unix ms. Throws `JOIN_TOKEN`, `JOIN_REQUEST` or `ADMIT_IDENTITY`. */
export function verifyRequest(signed: Uint8Array, trust: TrustAnchor, now: number): JoinRequest {
  const outer = openEnvelope(BY_TOKEN, signed);
  const inner = openEnvelope(BY_POP, outer.body);
  const { invited, pop, recipientKey, ...fields } = readBody(BY_POP, inner.body);
  const invitation = openInvitation(invited, trust);
  checkExpiry(invitation, now);
  if (
    !verifyBody(BY_TOKEN.domain, outer.body, outer.signature, Buffer.from(invitation.id, 'hex')) ||
    !verifyBody(BY_POP.domain, inner.body, inner.signature, publicKeyOf(pop))
  ) {
    throw new PresageError('JOIN_REQUEST', 'the request has an invalid signature');
  }
  return { invitation, pop, recipientKey, fields };
}

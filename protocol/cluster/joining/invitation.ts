import { createPrivateKey, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { decode, encode, messageSpec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { bytes, hex, rows, text, uint } from '../../core/wire/schemas.ts';
import { openDocument, signDocument } from '../membership/envelope.ts';
import {
  type Cluster,
  decodeCluster,
  encodeCluster,
  genesisOf,
  genesisSchema,
  type TrustAnchor,
} from '../membership/genesis.ts';
import { rawPublicKey } from '../membership/pop-key.ts';

/** The operator's permission to request a certificate. It is public; only the token has its private key. */
export interface Invitation {
  /** Ed25519 public key that verifies requests, in hex. */
  readonly id: string;
  /** Unix ms, exclusive. */
  readonly expiry: number;
  /** Multiaddrs of the PoPs that relay the request. */
  readonly bootstrap: readonly string[];
  /** Whether the cluster had no founders yet, so that the new machines must relay requests themselves. */
  readonly founding: boolean;
}

/** The content of the text that the operator passes to a new machine. */
export interface Token {
  readonly cluster: Cluster;
  readonly trust: TrustAnchor;
  readonly invitation: Invitation;
  /** The signed invitation. */
  readonly signed: Uint8Array;
  /** Private key of the invitation. It is never sent. */
  readonly key: KeyObject;
}

export const INVITATION_BYTES = 2048;
export const BOOTSTRAP_MAX = 8;
/** Makes tokens recognizable, also to scanners for leaked secrets. */
const PREFIX = 'presage1_';

const KIND = {
  domain: 'presage/invitation/1',
  maxBytes: INVITATION_BYTES,
  code: 'JOIN_TOKEN',
  depth: 2,
  elements: BOOTSTRAP_MAX + 8,
  schema: record({
    genesis: genesisSchema,
    id: hex(bytes(32, 32)),
    expiry: uint(8.64e15),
    bootstrap: rows(text(200), BOOTSTRAP_MAX),
    founding: v.boolean(),
  }),
} as const;
const TOKEN = messageSpec('token', v.strictTuple([bytes(512), bytes(INVITATION_BYTES), bytes(64)]));

/** Returns the text of a token. `key` must be a new Ed25519 private key. */
export function issueToken(
  invitation: Omit<Invitation, 'id'>,
  key: KeyObject,
  operator: { readonly cluster: Cluster; readonly key: KeyObject },
): string {
  const fields = { ...invitation, genesis: genesisOf(operator.cluster), id: idOf(key) };
  const token = encode([
    encodeCluster(operator.cluster),
    signDocument(KIND, fields, operator.key),
    key.export({ format: 'der', type: 'pkcs8' }),
  ]);
  return PREFIX + Buffer.from(token).toString('base64url');
}

/** Decodes a token without checking its expiry. Ignores line breaks, which terminals add. Throws `JOIN_TOKEN`. */
export function openToken(token: string): Token {
  try {
    const encoded = Buffer.from(token.replace(/\s/g, '').slice(PREFIX.length), 'base64url');
    const [identity, signed, secret] = decode(encoded, TOKEN);
    const cluster = decodeCluster(identity);
    const trust = { operatorKey: cluster.operatorKey, genesis: genesisOf(cluster) };
    const invitation = openInvitation(signed, trust);
    const key = createPrivateKey({ key: Buffer.from(secret), format: 'der', type: 'pkcs8' });
    if (idOf(key) !== invitation.id) throw new Error('the key does not match the invitation');
    return { cluster, trust, invitation, signed, key };
  } catch (error) {
    throw new PresageError('JOIN_TOKEN', 'the token is incomplete or damaged', {}, error);
  }
}

/** Verifies an invitation without checking its expiry. Throws `JOIN_TOKEN`. */
export function openInvitation(signed: Uint8Array, trust: TrustAnchor): Invitation {
  const { genesis, ...invitation } = openDocument(KIND, signed, trust.operatorKey);
  if (genesis !== trust.genesis) throw new PresageError('JOIN_TOKEN', 'the token belongs to another cluster');
  return invitation;
}

/** Throws `JOIN_TOKEN` if the invitation has expired at `now`, Unix ms. */
export function checkExpiry({ expiry }: Invitation, now: number): void {
  if (now >= expiry)
    throw new PresageError('JOIN_TOKEN', `the token expired at ${new Date(expiry).toISOString()}`);
}

const idOf = (key: KeyObject): string => Buffer.from(rawPublicKey(key)).toString('hex');

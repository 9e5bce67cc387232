import { createPrivateKey, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { decode, encode, messageSpec } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import { bytes, rows, text } from '../../core/wire/schemas.ts';
import { type Certificate, inspectCertificate } from '../membership/certificate.ts';
import { openDocument, signDocument } from '../membership/envelope.ts';
import { type Cluster, decodeCluster, encodeCluster, genesisOf } from '../membership/genesis.ts';
import { MEMBERS_BYTES } from '../membership/members.ts';
import { DOCUMENTS, type Grant } from './grant.ts';
import { BOOTSTRAP_MAX } from './invitation.ts';

/**
 * A token that is approved in advance for one PoP. It contains the operator's answer, so joining needs neither the operator
 * nor a relay. A certificate names a key, so the token of a new PoP also contains that key.
 */
export interface ApprovedToken {
  readonly cluster: Cluster;
  /** The certificate in `grant`, verified. */
  readonly own: Certificate;
  readonly grant: Grant;
  /** The signed list of members, which retires the PoP that this one replaces. */
  readonly members: Uint8Array | undefined;
  /** Undefined if the machine has its key already. */
  readonly key: KeyObject | undefined;
  /** Multiaddrs of PoPs that usually run. */
  readonly bootstrap: readonly string[];
}

const PREFIX = 'presage2_';
const KIND = {
  domain: 'presage/approved-token/1',
  maxBytes: DOCUMENTS.maxBytes + MEMBERS_BYTES + 4096,
  code: 'JOIN_TOKEN',
  depth: 2,
  elements: BOOTSTRAP_MAX + 8,
  schema: record({
    documents: bytes(DOCUMENTS.maxBytes),
    members: orUndefined(bytes(MEMBERS_BYTES)),
    secret: orUndefined(bytes(64)),
    bootstrap: rows(text(200), BOOTSTRAP_MAX),
  }),
} as const;
const TOKEN = messageSpec('token', v.strictTuple([bytes(512), bytes(KIND.maxBytes)]));

/** Maximum length of a token, characters. Base64 takes a third more than the bytes, and line breaks may add to that. */
export const TOKEN_LENGTH_MAX = 2 * TOKEN.maxBytes;

export const isApprovedToken = (token: string): boolean => token.trimStart().startsWith(PREFIX);

/** Returns the text of a token. The same content always has the same text. */
export function issueApprovedToken(
  { cluster, grant, members, key, bootstrap }: Omit<ApprovedToken, 'own'>,
  operator: KeyObject,
): string {
  const secret = key?.export({ format: 'der', type: 'pkcs8' });
  const signed = signDocument(
    KIND,
    { documents: DOCUMENTS.encode(grant), members, secret, bootstrap },
    operator,
  );
  return PREFIX + Buffer.from(encode([encodeCluster(cluster), signed])).toString('base64url');
}

/** Decodes a token without checking the dates of its certificate. Ignores line breaks. Throws `JOIN_TOKEN`. */
export function openApprovedToken(token: string): ApprovedToken {
  try {
    const [identity, signed] = decode(
      Buffer.from(token.replace(/\s/g, '').slice(PREFIX.length), 'base64url'),
      TOKEN,
    );
    const cluster = decodeCluster(identity);
    const { documents, members, secret, bootstrap } = openDocument(KIND, signed, cluster.operatorKey);
    const grant = DOCUMENTS.decode(documents);
    return {
      cluster,
      own: inspectCertificate(grant.certificate, cluster.operatorKey, genesisOf(cluster)),
      grant,
      members,
      key: secret ? createPrivateKey({ key: Buffer.from(secret), format: 'der', type: 'pkcs8' }) : undefined,
      bootstrap,
    };
  } catch (error) {
    throw new PresageError('JOIN_TOKEN', 'the token is incomplete or damaged', {}, error);
  }
}

import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { encode } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { pack } from '../../core/wire/packing.ts';
import { bytes, firstRows, sha256, text, uint } from '../../core/wire/schemas.ts';
import { CERTIFICATE_BYTES, type Certificate, inspectCertificate } from './certificate.ts';
import { openEnvelope, readBody, signEnvelope } from './envelope.ts';
import type { Genesis } from './genesis.ts';
import { publicKeyOf, verifyBody } from './pop-key.ts';

/**
 * The signed peer record of a PoP (as in libp2p): its certificate and the addresses on which it listens. PoPs forward
 * these records. The one with the highest sequence number is valid.
 */
export interface PeerRecord {
  readonly certificate: Certificate;
  readonly certificateBytes: Uint8Array;
  /** Time of the signature, Unix ms. */
  readonly sequence: number;
  /** libp2p multiaddrs without the `/p2p/…` part. */
  readonly addresses: readonly string[];
  readonly transfer: TransferRecord;
  /** Version of Presage that the PoP runs. */
  readonly version: string;
}

/** How peers fetch blobs from the PoP over HTTPS. */
export interface TransferRecord {
  /** SHA-256 of its TLS certificate, as client and as server, 64 lower-case hex digits. */
  readonly fingerprint: string;
  /** Multiaddrs of its transfer port. */
  readonly addresses: readonly string[];
}

const MAX_ADDRESSES = 8;
const ADDRESS_CHARACTERS = 128;
export const PEER_RECORD_BYTES = CERTIFICATE_BYTES + 2 * MAX_ADDRESSES * (ADDRESS_CHARACTERS + 2) + 256;
/** Host and TCP port, without relays or paths. */
const ADDRESS = /^\/(ip4|ip6|dns|dns4|dns6)\/[0-9A-Za-z.:-]{1,100}\/tcp\/[0-9]{1,5}$/;

const address = v.pipe(text(ADDRESS_CHARACTERS), v.regex(ADDRESS, 'address of a PoP'));
const KIND = {
  domain: 'presage/card/3',
  maxBytes: PEER_RECORD_BYTES,
  code: 'ADMIT_CERTIFICATE',
  depth: 2,
  elements: 32,
  schema: record({
    format: v.literal(3),
    certificateBytes: bytes(CERTIFICATE_BYTES),
    sequence: uint(),
    addresses: firstRows(address, MAX_ADDRESSES),
    fingerprint: sha256,
    served: firstRows(address, MAX_ADDRESSES),
    version: v.pipe(text(48), v.regex(/^\d+\.\d+\.\d+[\w.+-]*$/, 'version')),
  }),
} as const;

/** Whether a peer record can contain an address. */
export const isPeerAddress = (text: string): boolean =>
  text.length <= ADDRESS_CHARACTERS && ADDRESS.test(text);

export function signPeerRecord(
  certificateBytes: Uint8Array,
  sequence: number,
  { addresses, transfer, version }: Pick<PeerRecord, 'addresses' | 'transfer' | 'version'>,
  key: KeyObject,
): Uint8Array {
  const { fingerprint, addresses: served } = transfer;
  const fields = { certificateBytes, sequence, addresses, fingerprint, served, version };
  return signEnvelope(KIND, encode(pack(KIND.schema, fields)), key);
}

/** Throws `ADMIT_CERTIFICATE`. The dates of the certificate are ignored. */
export function verifyPeerRecord(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): PeerRecord {
  const { body, signature } = openEnvelope(KIND, signed);
  const { certificateBytes, fingerprint, served, ...fields } = readBody(KIND, body);
  const certificate = inspectCertificate(certificateBytes, operatorKey, genesis);
  if (!verifyBody(KIND.domain, body, signature, publicKeyOf(certificate.pop))) {
    throw new PresageError('ADMIT_CERTIFICATE', 'peer record: not signed by its PoP');
  }
  return { ...fields, certificate, certificateBytes, transfer: { fingerprint, addresses: served } };
}

/** Returns the signed certificate in a peer record, without verifying either. Throws `ADMIT_CERTIFICATE`. */
export const certificateIn = (signed: Uint8Array): Uint8Array =>
  readBody(KIND, openEnvelope(KIND, signed).body).certificateBytes;

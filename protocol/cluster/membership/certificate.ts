import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { record } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { popId, regionId, rows, text, uint } from '../../core/wire/schemas.ts';
import { openDocument, signDocument } from './envelope.ts';
import { type Genesis, genesisSchema } from './genesis.ts';

/** Maximum difference between the clocks of the operator's machine and of the PoPs, ms. */
export const CLOCK_TOLERANCE_MS = 5 * 60_000;
/** Maximum size of a certificate. */
export const CERTIFICATE_BYTES = 2048;
const ADDRESSES = 8;
const DAY_MS = 86_400_000;

const port = uint(65_535);
const NAME = /^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$/;
export const popName = v.pipe(text(63, 1), v.regex(NAME, 'name of a PoP'));

const certificateRow = record({
  format: v.literal(1),
  genesis: genesisSchema,
  pop: popId,
  /** Name of the PoP, for operators and the charter. Unique in the cluster: `a-z 0-9 - .`, at most 63 characters. */
  name: popName,
  region: regionId,
  /** Service addresses, to which DNS sends clients. */
  addressesV4: rows(v.pipe(v.string(), v.ipv4()), ADDRESSES),
  addressesV6: rows(v.pipe(v.string(), v.ipv6()), ADDRESSES),
  /** Ports of the services at these addresses; 0 if a service does not run. */
  ports: record({ http: port, https: port, dns: port }),
  /** Upper limits on the capacity that the PoP can report, MiB and KiB/s; 0 means no limit. */
  storageCeilingMiB: uint(),
  fillCeilingKiBps: uint(),
  /** Validity, Unix ms, `notBefore` inclusive and `expiry` exclusive. */
  notBefore: uint(),
  expiry: uint(),
});
/** Admits one PoP to one cluster. Signed by the operator, verified by every peer. */
export type Certificate = Value<typeof certificateRow>;

const KIND = {
  domain: 'presage/certificate/1',
  maxBytes: CERTIFICATE_BYTES,
  code: 'ADMIT_CERTIFICATE',
  depth: 2,
  elements: 48,
  schema: certificateRow,
} as const;

/** Signs a certificate with the operator's private key. Throws `ADMIT_CERTIFICATE` for invalid fields. */
export function issueCertificate(certificate: Certificate, operator: KeyObject): Uint8Array {
  return signDocument(KIND, certificate, operator);
}

/**
 * Verifies a certificate of this cluster at `now`, Unix ms. `operatorKey` has 32 raw bytes. Throws `ADMIT_CERTIFICATE`
 * or `ADMIT_EXPIRED`. The caller must also check that the peer has the certificate's key and that it is not revoked.
 */
export function verifyCertificate(
  bytes: Uint8Array,
  operatorKey: Uint8Array,
  genesis: Genesis,
  now: number,
): Certificate {
  const certificate = inspectCertificate(bytes, operatorKey, genesis);
  if (now + CLOCK_TOLERANCE_MS < certificate.notBefore) {
    throw new PresageError('ADMIT_CERTIFICATE', 'the certificate is not valid yet');
  }
  if (now >= certificate.expiry) throw new PresageError('ADMIT_EXPIRED');
  return certificate;
}

/** Verifies the signature of a certificate but not its dates, for example to display or revoke it. */
export function inspectCertificate(
  bytes: Uint8Array,
  operatorKey: Uint8Array,
  genesis: Genesis,
): Certificate {
  const certificate = openDocument(KIND, bytes, operatorKey);
  if (certificate.genesis !== genesis) {
    throw new PresageError('ADMIT_CERTIFICATE', 'the certificate belongs to another cluster');
  }
  return certificate;
}

type Validity = Pick<Certificate, 'notBefore' | 'expiry'>;

/** Expiry of a certificate that lasts until it is revoked: the end of the year 9999, Unix ms. */
export const NEVER_MS = 253_402_300_799_000;
/** Life of a certificate that a release up to 0.4.0 has issued without `--days`. */
const FORMER_DEFAULT_MS = 365 * DAY_MS;

/** Whether a certificate expires only because that was the default of the release that issued it. */
export const expiresByDefault = ({ notBefore, expiry }: Validity): boolean =>
  expiry - notBefore === FORMER_DEFAULT_MS;

/** Returns the dates of a new certificate. 365 chosen days last 1 ms longer, which tells them from the former default. */
export function validityFrom(notBefore: number, days: number | undefined): Validity {
  const expiry = days === undefined ? NEVER_MS : Math.min(NEVER_MS, notBefore + Math.round(days * DAY_MS));
  return { notBefore, expiry: expiresByDefault({ notBefore, expiry }) ? expiry + 1 : expiry };
}

/** Whether a certificate was issued after another one of the same PoP. */
export const renews = (later: Validity, earlier: Validity): boolean =>
  later.notBefore === earlier.notBefore ? later.expiry > earlier.expiry : later.notBefore > earlier.notBefore;

/** Returns the time before its expiry at which a certificate is due for renewal: 90 days, or a third of its life, ms. */
export const renewalLeadMs = ({ notBefore, expiry }: Validity): number =>
  Math.min(90 * DAY_MS, (expiry - notBefore) / 3);

/** Returns the time before its expiry from which a certificate is a problem: 2 to 30 days, ms. */
export const warningLeadMs = (validity: Validity): number =>
  Math.max(2 * DAY_MS, renewalLeadMs(validity) / 3);

import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { byBytes } from '../../core/math/integers.ts';
import { record } from '../../core/wire/fields.ts';
import { bytes, rows } from '../../core/wire/schemas.ts';
import { CERTIFICATE_BYTES, type Certificate, inspectCertificate } from './certificate.ts';
import { openDocument, signDocument } from './envelope.ts';
import { type Genesis, genesisSchema } from './genesis.ts';
import { rawPublicKey } from './pop-key.ts';

/**
 * The first members of a cluster, signed by its operator. Consensus starts from this list, so it must be the same
 * at every PoP and must never change. Later members are added and removed by decisions.
 */

/** One of the first members of a cluster. */
export interface Founder {
  readonly certificate: Certificate;
  /** The signed certificate, encoded. */
  readonly signed: Uint8Array;
}

/** Maximum number of founders. Further PoPs join later. */
export const FOUNDERS_MAX = 64;
/** Maximum size of the list: all certificates with their headers, and the signature. */
export const FOUNDERS_BYTES = FOUNDERS_MAX * (CERTIFICATE_BYTES + 8) + 256;

const KIND = {
  domain: 'presage/founders/1',
  maxBytes: FOUNDERS_BYTES,
  code: 'FOUNDERS_INVALID',
  depth: 2,
  elements: FOUNDERS_MAX + 8,
  schema: record({
    format: v.literal(1),
    genesis: genesisSchema,
    certificates: v.pipe(rows(bytes(CERTIFICATE_BYTES, 1), FOUNDERS_MAX), v.minLength(1)),
  }),
} as const;

/**
 * Signs the list with the operator's private key. The certificates can be in any order. Throws `FOUNDERS_INVALID` if
 * there are none or too many, if two have the same PoP or name, or if the operator has not signed one.
 */
export function issueFounders(
  certificates: readonly Uint8Array[],
  genesis: Genesis,
  operator: KeyObject,
): Uint8Array {
  const operatorKey = rawPublicKey(operator);
  const founders = certificates
    .map((signed) => founderOf(signed, operatorKey, genesis))
    .sort((a, b) => byBytes(a.certificate.pop, b.certificate.pop));
  check(founders);
  return signDocument(KIND, { genesis, certificates: founders.map(({ signed }) => signed) }, operator);
}

/**
 * Verifies a signed list and returns the founders, sorted by peer id. Ignores the dates of their certificates, because
 * a cluster outlives them. Throws `FOUNDERS_INVALID`.
 */
export function verifyFounders(
  signed: Uint8Array,
  operatorKey: Uint8Array,
  genesis: Genesis,
): readonly Founder[] {
  const { genesis: own, certificates } = openDocument(KIND, signed, operatorKey);
  if (own !== genesis) throw new PresageError('FOUNDERS_INVALID', 'the list belongs to another cluster');
  const founders = certificates.map((one) => founderOf(one, operatorKey, genesis));
  check(founders);
  return founders;
}

function check(founders: readonly Founder[]): void {
  const fail = (what: string): never => {
    throw new PresageError('FOUNDERS_INVALID', what);
  };
  const names = new Set<string>();
  for (const [index, { certificate }] of founders.entries()) {
    const before = founders[index - 1]?.certificate;
    if (before?.pop === certificate.pop) fail(`two certificates of ${certificate.name}`);
    if (before && byBytes(before.pop, certificate.pop) > 0) fail('the list is out of order');
    if (names.has(certificate.name)) fail(`two PoPs are named ${certificate.name}`);
    names.add(certificate.name);
  }
}

function founderOf(signed: Uint8Array, operatorKey: Uint8Array, genesis: Genesis): Founder {
  try {
    return { certificate: inspectCertificate(signed, operatorKey, genesis), signed };
  } catch (error) {
    throw new PresageError('FOUNDERS_INVALID', (error as Error).message, {}, error);
  }
}

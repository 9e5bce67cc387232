// @peculiar/x509 needs this to be loaded first.
import 'reflect-metadata';
import { KeyObject, webcrypto } from 'node:crypto';
import {
  AuthorityKeyIdentifierExtension,
  Pkcs10CertificateRequestGenerator,
  SubjectAlternativeNameExtension,
  X509Certificate,
} from '@peculiar/x509';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };

/** Creates a private key (PEM), and a request for its certificate (RFC 2986) in base64url. */
export async function createRequest(names: readonly string[]): Promise<{ key: string; csr: string }> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const alternatives = names.map((value) => ({ type: 'dns' as const, value }));
  const fields = {
    keys,
    signingAlgorithm: ALGORITHM,
    // Without a subject, the extension must be critical (RFC 5280 §4.2.1.6).
    extensions: [new SubjectAlternativeNameExtension(alternatives, true)],
  };
  // Pass Node's `webcrypto`. libp2p replaces the library's default by one that refuses Node's keys.
  const request = await Pkcs10CertificateRequestGenerator.create(fields, webcrypto);
  return {
    key: KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString(),
    csr: Buffer.from(request.rawData).toString('base64url'),
  };
}

/** Returns the name of a chain's first certificate in ARI (RFC 9773 §4.1), unless it lacks the id of its issuer's key. */
export function renewalId(chain: string): string | undefined {
  const leaf = new X509Certificate(chain);
  const keyId = leaf.getExtension(AuthorityKeyIdentifierExtension)?.keyId;
  // The serial number counts as DER encodes it: with a zero byte before a first bit that is set.
  const serial = leaf.serialNumber.replace(/^(?=[89a-f])/i, '00');
  return keyId && [keyId, serial].map((hex) => Buffer.from(hex, 'hex').toString('base64url')).join('.');
}

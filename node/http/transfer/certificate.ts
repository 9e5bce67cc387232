import { KeyObject, webcrypto, type X509Certificate } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

/** A certificate for TLS between PoPs with its private key, both PEM. */
export interface TransferCertificate {
  readonly certificate: string;
  readonly key: string;
}

/**
 * Creates a key and a self-signed certificate that never expires (RFC 5280 §4.1.2.5). Peers only
 * compare its fingerprint with the signed peer record.
 */
export async function createCertificate(name: string): Promise<TransferCertificate> {
  // Loaded here, because the transfer thread imports this file too. The library needs the first import.
  await import('reflect-metadata');
  const { X509CertificateGenerator } = await import('@peculiar/x509');
  const keys = (await webcrypto.subtle.generateKey('Ed25519', true, [
    'sign',
    'verify',
  ])) as webcrypto.CryptoKeyPair;
  const validity = {
    notBefore: new Date('2020-01-01T00:00:00Z'),
    notAfter: new Date('9999-12-31T23:59:59Z'),
  };
  const certificate = await X509CertificateGenerator.createSelfSigned(
    { name: [{ CN: [name] }], keys, ...validity },
    webcrypto,
  );
  return {
    certificate: `${certificate.toString('pem')}\n`,
    key: KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

/** Creates a key and certificate, and writes them to `transfer.pem`, so that the operator can use them with curl. */
export async function writeCertificate(dataDir: string, name: string): Promise<TransferCertificate> {
  const created = await createCertificate(name);
  const file = join(dataDir, 'transfer.pem');
  await rm(file, { force: true });
  // Ignore a failed write: the PoP itself does not read the file, and must start on a full disk.
  await writeFile(file, created.certificate + created.key, { mode: 0o600 }).catch(() =>
    rm(file, { force: true }),
  );
  return created;
}

/** SHA-256 of a certificate as 64 lower-case hex digits. */
export const fingerprintOf = ({ fingerprint256 }: X509Certificate): string =>
  fingerprint256.replaceAll(':', '').toLowerCase();

import { generateKeyPairSync, type KeyObject, randomBytes, sign, type X509Certificate } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

/** A certificate for TLS between PoPs with its private key, both PEM. */
export interface TransferCertificate {
  readonly certificate: string;
  readonly key: string;
}

/** AlgorithmIdentifier of Ed25519 (RFC 8410 §3). */
const ED25519 = der(0x30, der(0x06, Buffer.of(0x2b, 0x65, 0x70)));
const COMMON_NAME = der(0x06, Buffer.of(0x55, 0x04, 0x03));

/**
 * Creates a key and a self-signed certificate (X.509 version 1) that never expires (RFC 5280 §4.1.2.5). Peers only
 * compare its fingerprint with the signed peer record.
 */
export function createCertificate(name: string): TransferCertificate {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  return {
    certificate: pem('CERTIFICATE', selfSigned(name, privateKey, publicKey)),
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

/** Creates a key and certificate, and writes them to `transfer.pem`, so that the operator can use them with curl. */
export async function writeCertificate(dataDir: string, name: string): Promise<TransferCertificate> {
  const created = createCertificate(name);
  const file = join(dataDir, 'transfer.pem');
  await rm(file, { force: true });
  // The PoP itself does not read the file, and must start on a full disk.
  await writeFile(file, created.certificate + created.key, { mode: 0o600 }).catch(() =>
    rm(file, { force: true }),
  );
  return created;
}

function selfSigned(name: string, privateKey: KeyObject, publicKey: KeyObject): Buffer {
  const subject = der(0x30, der(0x31, der(0x30, COMMON_NAME, der(0x0c, Buffer.from(name)))));
  // The leading 1 keeps the serial number positive and its DER encoding minimal.
  const serial = Buffer.concat([Buffer.of(1), randomBytes(15)]);
  const validity = der(0x30, time('20200101000000Z'), time('99991231235959Z'));
  const key = publicKey.export({ type: 'spki', format: 'der' });
  const body = der(0x30, der(0x02, serial), ED25519, subject, validity, subject, key);
  return der(0x30, body, ED25519, der(0x03, Buffer.of(0), sign(null, body, privateKey)));
}

const time = (text: string): Buffer => der(0x18, Buffer.from(text));

/** One value in DER (X.690): tag, length, contents. */
function der(tag: number, ...contents: readonly Buffer[]): Buffer {
  const body = Buffer.concat(contents);
  const length = body.length < 0x80 ? [body.length] : [0x82, body.length >> 8, body.length & 0xff];
  return Buffer.concat([Buffer.of(tag, ...length), body]);
}

const pem = (label: string, bytes: Buffer): string =>
  `-----BEGIN ${label}-----\n${bytes.toString('base64').replace(/.{1,64}/g, '$&\n')}-----END ${label}-----\n`;

/** SHA-256 of a certificate as 64 lower-case hex digits. */
export const fingerprintOf = ({ fingerprint256 }: X509Certificate): string =>
  fingerprint256.replaceAll(':', '').toLowerCase();

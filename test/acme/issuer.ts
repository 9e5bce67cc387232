import { generateKeyPairSync, type KeyObject, randomBytes, sign } from 'node:crypto';

/** One value in DER. */
function der(tag: number, ...parts: readonly Buffer[]): Buffer {
  const { length } = Buffer.concat(parts);
  const size =
    length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.of(tag, ...size), ...parts]);
}
const hex = (digits: string) => Buffer.from(digits, 'hex');
const sequence = (...parts: readonly Buffer[]) => der(0x30, ...parts);
const extension = (id: string, value: Buffer) => sequence(der(0x06, hex(id)), der(0x04, value));
const named = (name: string) =>
  sequence(der(0x31, sequence(der(0x06, hex('550403')), der(0x0c, Buffer.from(name)))));
const time = (ms: number) => der(0x18, Buffer.from(new Date(ms).toISOString().replace(/[-:T]|\.\d+/g, '')));
const ECDSA_WITH_SHA256 = sequence(der(0x06, hex('2a8648ce3d040302')));
const newKeys = () => generateKeyPairSync('ec', { namedCurve: 'P-256' });

interface Terms {
  readonly names: readonly string[];
  /** Unix ms. */
  readonly notBefore: number;
  readonly notAfter: number;
  /** As DER encodes it, in hex. */
  readonly serial?: string;
}

/** Signs real certificates synchronously and for any time, which tests with virtual time need. */
export class Issuer {
  /** Its own certificate, PEM. */
  readonly root: string;
  readonly #name = `Test ${randomBytes(4).toString('hex')}`;
  readonly #keys = newKeys();
  readonly #keyId: string;

  /** @param keyId the authority key identifier, in hex */
  constructor(keyId = randomBytes(20).toString('hex')) {
    this.#keyId = keyId;
    const isAuthority = extension('551d13', sequence(der(0x01, hex('ff'))));
    const terms = { names: [], notBefore: 0, notAfter: Date.UTC(2100, 0) };
    this.root = this.#sign(this.#name, this.#keys.publicKey, terms, [isAuthority]);
  }

  /** Returns the chain for a public key. */
  certify(publicKey: KeyObject, terms: Terms): string {
    const extensions = [
      extension('551d11', sequence(...terms.names.map((name) => der(0x82, Buffer.from(name))))),
      extension('551d23', sequence(der(0x80, hex(this.#keyId)))),
    ];
    return this.#sign('site', publicKey, terms, extensions) + this.root;
  }

  /** Returns a new key with its chain. */
  issue(terms: Terms): { certificate: string; key: string } {
    const { publicKey, privateKey } = newKeys();
    const key = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
    return { certificate: this.certify(publicKey, terms), key };
  }

  #sign(subject: string, publicKey: KeyObject, terms: Terms, extensions: readonly Buffer[]): string {
    const body = sequence(
      der(0xa0, der(0x02, hex('02'))),
      der(0x02, hex(terms.serial ?? `01${randomBytes(8).toString('hex')}`)),
      ECDSA_WITH_SHA256,
      named(this.#name),
      sequence(time(terms.notBefore), time(terms.notAfter)),
      named(subject),
      publicKey.export({ type: 'spki', format: 'der' }),
      der(0xa3, sequence(...extensions)),
    );
    const signature = der(0x03, hex('00'), sign('sha256', body, this.#keys.privateKey));
    const lines = sequence(body, ECDSA_WITH_SHA256, signature)
      .toString('base64')
      .replace(/.{1,64}/g, '$&\n');
    return `-----BEGIN CERTIFICATE-----\n${lines}-----END CERTIFICATE-----\n`;
  }
}

import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createSecureContext, type SecureContext } from 'node:tls';
import { wildcardOf } from '../../../protocol/cluster/charter/acme.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Config } from '../../config/config.ts';
import { decodeWritten } from '../../config/written-text.ts';

/** Maximum number of certificates in `http.tls.directory`. */
const CERTIFICATES_MAX = 4096;

/**
 * Groups for the key exchange, best first. Those between two slashes count as equal, so the client's key is used. With
 * Node's default, a client built on OpenSSL 3.0 would be asked for P-384, which makes a handshake three times as slow.
 */
const CURVES = 'X25519MLKEM768/X25519:P-256/P-384:X448:P-521';

/** Certificate chain and private key, PEM text. */
export interface KeyPair {
  readonly certificate: string;
  readonly key: string;
  /** The DNS names for which to serve it. By default, all that the certificate has. */
  readonly names?: readonly string[];
  readonly isAutomatic?: boolean;
}

/** The certificates of a TLS listener: the default one, and others that SNI can select. */
export interface EdgeTls extends KeyPair {
  readonly others?: readonly KeyPair[];
  /** Keys for session tickets, 48 bytes; random by default. */
  readonly ticketKeys?: Uint8Array;
}

/** Selects a certificate by the requested server name (SNI, RFC 6066 §3). */
export class Certificates {
  readonly #byName = new Map<string, () => SecureContext>();

  /** The pairs must be valid. If certificates share a name, the first one wins. */
  constructor(tls: EdgeTls) {
    for (const pair of [tls, ...(tls.others ?? [])]) {
      // Create each context on first use. Thousands at once would stall all connections during a reload.
      let created: SecureContext | undefined;
      const context = () => (created ??= createSecureContext(contextOptions(pair)));
      for (const name of pair.names ?? namesOf(pair.certificate)) {
        if (!this.#byName.has(name)) this.#byName.set(name, context);
      }
    }
  }

  /** Returns the certificate with exactly this name, or else a matching wildcard certificate. */
  of(servername: string): SecureContext | undefined {
    const name = servername.toLowerCase().replace(/\.$/, '');
    return (this.#byName.get(name) ?? this.#byName.get(wildcardOf(name)))?.();
  }
}

const expiries = new WeakMap<KeyPair, number>();

/** Whether the certificate that is served for exactly this name is unexpired. `now` is real Unix ms. */
export function hasCertificate(tls: EdgeTls | undefined, name: string, now: number): boolean {
  const pair = tls?.names?.includes(name) ? tls : tls?.others?.find(({ names }) => names?.includes(name));
  if (!pair) return false;
  return (
    now < expiries.getOrInsertComputed(pair, () => Date.parse(new X509Certificate(pair.certificate).validTo))
  );
}

/** Adds automatic certificates to those from files. A file takes precedence for its names, also as a wildcard. */
export function withAutomatic(
  files: EdgeTls | undefined,
  automatic: readonly Required<Omit<KeyPair, 'isAutomatic'>>[],
): EdgeTls | undefined {
  const taken = new Set([files, ...(files?.others ?? [])].flatMap((pair) => pair?.names ?? []));
  const added = automatic.map((pair) => ({
    ...pair,
    isAutomatic: true,
    names: pair.names.filter((name) => !taken.has(name) && !taken.has(wildcardOf(name))),
  }));
  const first = files ?? added[0];
  return first && { ...first, others: [...(files?.others ?? []), ...added] };
}

/**
 * Reads the PEM files of `http.tls`: the default pair, and each `NAME.key` in the directory with its `NAME.pem` or
 * `NAME.crt`. Without a default pair, uses the first in alphabetical order. Returns `undefined` if TLS is not
 * configured. Throws `CONFIG_INVALID`.
 */
export async function readTls(
  { http: { tls } }: { readonly http: Pick<Config['http'], 'tls'> },
  section = 'http.tls',
): Promise<EdgeTls | undefined> {
  try {
    const own =
      tls.certificate === undefined || tls.key === undefined
        ? undefined
        : await readPair(tls.certificate, tls.key);
    const others = tls.directory === undefined ? [] : await readDirectory(tls.directory);
    const [first] = own ? [own] : others;
    if (!first) {
      if (tls.directory === undefined) return undefined;
      throw new Error(`${tls.directory} contains no certificate`);
    }
    return { ...first, others };
  } catch (error) {
    throw new PresageError('CONFIG_INVALID', `${section}: ${(error as Error).message}`, {}, error);
  }
}

export const contextOptions = ({ certificate, key }: KeyPair) => ({
  cert: certificate,
  key,
  minVersion: 'TLSv1.2' as const,
  ecdhCurve: CURVES,
});

/** Returns the DNS names of the leaf certificate, in lower case. Ignores the common name, as browsers do. */
export function namesOf(certificate: string): string[] {
  const { subjectAltName } = new X509Certificate(certificate);
  return subjectAltName?.match(/(?<=(?:^|, )DNS:)[^,"]+/g)?.map((name) => name.toLowerCase()) ?? [];
}

/** Finds what would fail in a handshake. A secure context alone accepts an empty key, and one of another type. */
async function readPair(certificate: string, key: string): Promise<KeyPair> {
  const read = (file: string) =>
    about(`${file} cannot be read`, async () => decodeWritten(await readFile(file)));
  const pair = { certificate: await read(certificate), key: await read(key) };
  const leaf = await about(
    `${certificate} contains no certificate in PEM`,
    () => new X509Certificate(pair.certificate),
  );
  const secret = await about(`${key} contains no private key in PEM without a passphrase`, () =>
    createPrivateKey(pair.key),
  );
  if (!leaf.checkPrivateKey(secret))
    throw new Error(`${key} is not the key of the first certificate in ${certificate} (mismatch)`);
  await about(`${certificate} cannot be used`, () => createSecureContext(contextOptions(pair)));
  return { ...pair, names: namesOf(pair.certificate) };
}

/** The errors of OpenSSL name no file. */
async function about<T>(failure: string, attempt: () => T | Promise<T>): Promise<T> {
  try {
    return await attempt();
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException;
    throw new Error(`${failure} (${code ?? message})`, { cause });
  }
}

async function readDirectory(directory: string): Promise<KeyPair[]> {
  const names = new Set(await readdir(directory));
  const keys = [...names].filter((name) => name.endsWith('.key')).sort();
  if (keys.length > CERTIFICATES_MAX)
    throw new Error(`${directory} has more than ${CERTIFICATES_MAX} certificates`);
  const pairs: KeyPair[] = [];
  // One at a time, so that clients are served in between.
  for (const key of keys) {
    const base = key.slice(0, -'.key'.length);
    const certificate = [`${base}.pem`, `${base}.crt`].find((name) => names.has(name));
    if (certificate === undefined) throw new Error(`${join(directory, key)} has no matching ${base}.pem`);
    pairs.push(await readPair(join(directory, certificate), join(directory, key)));
  }
  return pairs;
}

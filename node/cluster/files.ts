import { createPrivateKey, type KeyObject } from 'node:crypto';
import { lchown, mkdir, open, readFile, rename, rm, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as v from 'valibot';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { CHARTER_BYTES, openCharter, type SignedCharter } from '../../protocol/cluster/charter/document.ts';
import {
  CERTIFICATE_BYTES,
  type Certificate,
  CLOCK_TOLERANCE_MS,
  inspectCertificate,
} from '../../protocol/cluster/membership/certificate.ts';
import { type Founder, verifyFounders } from '../../protocol/cluster/membership/founders.ts';
import {
  type Cluster,
  decodeCluster,
  encodeCluster,
  type Genesis,
  genesisOf,
  type TrustAnchor,
} from '../../protocol/cluster/membership/genesis.ts';
import { isLater, type MemberList, verifyMembers } from '../../protocol/cluster/membership/members.ts';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { verifyRevocations } from '../../protocol/cluster/membership/revocation.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { decode, encode } from '../../protocol/core/wire/codec.ts';
import { bytes } from '../../protocol/core/wire/schemas.ts';
import { TOML_BYTES_MAX } from '../config/toml.ts';
import { readWritten } from '../config/written-text.ts';

/**
 * Files that `presage keys` writes and the daemon reads. Private keys are PKCS #8 PEM; signed documents are base64
 * between `-----BEGIN PRESAGE …-----` lines. A certificate file also contains the cluster's identity, so a PoP needs no
 * other file to verify the operator's signatures.
 */

export type DocumentLabel =
  | 'CLUSTER'
  | 'CERTIFICATE'
  | 'CHARTER'
  | 'FOUNDERS'
  | 'MEMBERS'
  | 'REVOCATIONS'
  | 'INVITATION'
  | 'SURVEY'
  | 'SOURCE'
  | 'DELEGATION';
export const REVOCATIONS_FILE = 'revocations.pem';
export const MEMBERS_FILE = 'members.pem';
const CLUSTER_BYTES = 512;
/** Maximum file size, bytes. An export has the charter and its source. The factor allows for base64 and line breaks. */
const FILE_BYTES = 2 * (CHARTER_BYTES + TOML_BYTES_MAX);

export function toPem(label: DocumentLabel, document: Uint8Array): string {
  const lines =
    Buffer.from(document)
      .toString('base64')
      .match(/.{1,64}/g) ?? [];
  return `-----BEGIN PRESAGE ${label}-----\n${lines.join('\n')}\n-----END PRESAGE ${label}-----\n`;
}

/** Decodes the PEM block with this label, ignoring surrounding text. Throws `CONFIG_INVALID`. */
export function fromPem(label: DocumentLabel, text: string, where: string): Uint8Array {
  const found = new RegExp(
    `-----BEGIN PRESAGE ${label}-----([A-Za-z0-9+/=\\s]*)-----END PRESAGE ${label}-----`,
  ).exec(text);
  if (!found) throw new PresageError('CONFIG_INVALID', `${where} contains no PRESAGE ${label} block`);
  return new Uint8Array(Buffer.from(found[1] ?? '', 'base64'));
}

/** Decodes the cluster's public identity, so that documents can be verified without the operator's key. */
export function clusterIn(text: string, where: string): TrustAnchor & { readonly cluster: Cluster } {
  const cluster = decodeCluster(fromPem('CLUSTER', text, where));
  return { operatorKey: cluster.operatorKey, cluster, genesis: genesisOf(cluster) };
}

export function encodeCertificateFile(cluster: Cluster, certificate: Uint8Array): string {
  return toPem('CERTIFICATE', encode([encodeCluster(cluster), certificate]));
}

/** Decodes a certificate file without verifying the certificate. */
export function decodeCertificateFile(
  text: string,
  where: string,
): { cluster: Cluster; certificate: Uint8Array } {
  const [cluster, certificate] = decode(fromPem('CERTIFICATE', text, where), {
    name: 'certificate file',
    maxBytes: CERTIFICATE_BYTES + CLUSTER_BYTES + 16,
    depth: 1,
    elements: 3,
    schema: v.strictTuple([bytes(CLUSTER_BYTES), bytes(CERTIFICATE_BYTES)]),
  });
  return { cluster: decodeCluster(cluster), certificate };
}

/** Reads a file of at most `FILE_BYTES`. Throws `CONFIG_INVALID` with a message that starts with `what`. */
export async function readText(path: string, what: string): Promise<string> {
  try {
    return readWritten(path, FILE_BYTES);
  } catch (error) {
    throw new PresageError('CONFIG_INVALID', `${what}: cannot read ${coded(error).message}`, {}, error);
  }
}

/** Reads an Ed25519 private key in PKCS #8 PEM. Throws `CONFIG_INVALID`. */
export async function readPrivateKey(path: string, what: string): Promise<KeyObject> {
  const text = await readText(path, what);
  try {
    const key = createPrivateKey(text);
    if (key.asymmetricKeyType !== 'ed25519') throw new Error(`the key type is ${key.asymmetricKeyType}`);
    return key;
  } catch (error) {
    throw new PresageError(
      'CONFIG_INVALID',
      `${what}: ${path} is not an Ed25519 private key in PEM (PKCS #8): ${(error as Error).message}`,
      {},
      error,
    );
  }
}

/** Reads a signed document without verifying it. Throws `CONFIG_INVALID`. */
export const readDocument = async (label: DocumentLabel, path: string): Promise<Uint8Array> =>
  fromPem(label, await readText(path, `the ${label.toLowerCase()}`), path);

/** Reads a certificate, and verifies it with the cluster that its file names. */
export async function readCertificate(path: string, what = 'the certificate'): Promise<Certificate> {
  const { cluster, certificate } = decodeCertificateFile(await readText(path, what), path);
  return inspectCertificate(certificate, cluster.operatorKey, genesisOf(cluster));
}

export type RevocationPaths = Pick<MembershipPaths, 'charter' | 'revocations'>;

/** Reads the configured revocation list, which must exist, or else the one beside the charter, if there is one. */
export async function readRevocations({
  charter,
  revocations,
}: RevocationPaths): Promise<Uint8Array | undefined> {
  if (revocations !== undefined) return readDocument('REVOCATIONS', revocations);
  const path = charter && join(dirname(charter), REVOCATIONS_FILE);
  return path && (await exists(path)) ? readDocument('REVOCATIONS', path) : undefined;
}

export type MembersPaths = { readonly [K in 'charter' | 'certificate']?: string | undefined };

/**
 * Returns the newer of two lists of members: the one beside the charter, and the one in the certificate file of a PoP
 * that replaces another. Throws `CONFIG_INVALID` or `MEMBERS_INVALID`.
 */
export async function readMembers(
  { charter, certificate }: MembersPaths,
  { operatorKey, genesis }: TrustAnchor,
): Promise<MemberList | undefined> {
  let newest: MemberList | undefined;
  for (const path of [charter && join(dirname(charter), MEMBERS_FILE), certificate]) {
    if (!path || !(await exists(path))) continue;
    const text = await readText(path, 'the list of members');
    if (path === certificate && !text.includes('PRESAGE MEMBERS')) continue;
    const list = verifyMembers(fromPem('MEMBERS', text, path), operatorKey, genesis);
    if (!newest || isLater(list.generation, newest.generation)) newest = list;
  }
  return newest;
}

export const exists = (path: string): Promise<boolean> =>
  stat(path).then(
    () => true,
    () => false,
  );

/**
 * Writes a file atomically, with access for its owner only. That is the owner of its directory, so the user of the
 * service can read what root writes for it. Throws `STORE_IO`.
 */
export async function writePrivate(path: string, text: string): Promise<void> {
  const draft = `${path}.new`;
  try {
    const owner = await ownerOf(dirname(path));
    // The owner of the directory could have put a link there.
    await rm(draft, { force: true });
    const file = await open(draft, 'wx', 0o600);
    try {
      if (owner) await file.chown(owner.uid, owner.gid).catch(() => undefined);
      await file.writeFile(text);
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(draft, path);
  } catch (error) {
    throw new PresageError('STORE_IO', `cannot write ${path}: ${(error as Error).message}`, {}, error);
  }
}

/** Creates a directory for the owner of its parent, if it is missing. Returns its owner if root must hand files to it. */
async function ownerOf(directory: string): Promise<{ uid: number; gid: number } | undefined> {
  if (!(await exists(directory))) {
    const owner = await ownerOf(dirname(directory));
    await mkdir(directory, { recursive: true, mode: 0o700 });
    // A container may deny root that right.
    if (owner) await lchown(directory, owner.uid, owner.gid).catch(() => undefined);
  }
  const found = await stat(directory);
  return process.getuid?.() === 0 && found.uid !== 0 ? found : undefined;
}

/** Like `writePrivate`, but leaves a file alone that has this text. */
export async function writeChanged(path: string, text: string): Promise<void> {
  if ((await readFile(path, 'utf8').catch(() => undefined)) !== text) await writePrivate(path, text);
}

export const writePrivateKey = (path: string, key: KeyObject): Promise<void> =>
  writePrivate(path, key.export({ format: 'pem', type: 'pkcs8' }).toString());

/** Whether users other than the owner have access to a file. */
export async function isExposed(path: string): Promise<boolean> {
  return process.platform !== 'win32' && ((await stat(path)).mode & 0o077) !== 0;
}

/** Credentials and documents of a PoP in a cluster. The first four fields match `NetworkOptions`. */
export interface Membership {
  readonly privateKey: KeyObject;
  readonly certificate: Uint8Array;
  readonly operatorKey: Uint8Array;
  readonly genesis: Genesis;
  readonly revocations?: Uint8Array;
  readonly cluster: Cluster;
  /** This PoP's certificate. Its signature is verified, but not its validity period. */
  readonly own: Certificate;
  readonly charter?: SignedCharter;
  /** The cluster's first members, if `cluster.founders` is set. */
  readonly founders?: { readonly list: readonly Founder[]; readonly signed: Uint8Array };
  /** The newest list of members in the files. */
  readonly members?: MemberList;
  /** Problems to log that do not prevent the start. */
  readonly warnings: readonly string[];
}

/** Paths as in the configuration keys `cluster.*`. */
export interface MembershipPaths {
  readonly certificate: string;
  readonly key: string;
  readonly charter?: string | undefined;
  readonly founders?: string | undefined;
  readonly revocations?: string | undefined;
}

const SOON_MS = 14 * 86_400_000;

/**
 * Reads and verifies the files of a PoP. Throws `CONFIG_INVALID`, `ADMIT_CERTIFICATE`, `ADMIT_IDENTITY`,
 * `ADMIT_REVOKED`, `CHARTER_INVALID`, `FOUNDERS_INVALID` or `MEMBERS_INVALID`.
 */
export async function loadMembership(paths: MembershipPaths, now: number): Promise<Membership> {
  const warnings: string[] = [];
  const privateKey = await readPrivateKey(paths.key, 'cluster.key');
  if (await isExposed(paths.key)) warnings.push(`${paths.key} is readable by others: chmod 600`);
  const text = await readText(paths.certificate, 'cluster.certificate');
  const { cluster, certificate } = decodeCertificateFile(text, paths.certificate);
  const genesis = genesisOf(cluster);
  const { operatorKey } = cluster;
  // The validity period only causes warnings: peers will reject this PoP, but it can still serve clients.
  const own = inspectCertificate(certificate, operatorKey, genesis);
  const self = popIdOf(privateKey);
  if (own.pop !== self) {
    throw new PresageError(
      'ADMIT_IDENTITY',
      `${paths.certificate} is for ${own.pop}, ${paths.key} is ${self}`,
    );
  }
  const until = new Date(own.expiry).toISOString();
  if (own.expiry <= now) {
    warnings.push(
      `ADMIT_EXPIRED: the certificate expired at ${until}: peers reject this PoP until it is renewed`,
    );
  } else if (own.expiry - now < SOON_MS) warnings.push(`the certificate expires at ${until}`);
  if (now + CLOCK_TOLERANCE_MS < own.notBefore) {
    const from = new Date(own.notBefore).toISOString();
    warnings.push(`CLOCK_SKEW: the certificate is not valid before ${from}: check the clock of this machine`);
  }
  const charter =
    paths.charter === undefined ? undefined : await loadCharter(paths.charter, { operatorKey, genesis });
  if (charter && !charter.charter.regions.includes(own.region)) {
    warnings.push(`the charter does not list the region ${own.region} of this PoP`);
  }
  const founders = await loadFounders(paths.founders, operatorKey, genesis);
  const members = await readMembers(paths, { operatorKey, genesis });
  const revocations = await readRevocations(paths);
  if (
    revocations &&
    verifyRevocations(revocations, operatorKey, genesis).revoked.some(({ pop }) => pop === self)
  ) {
    throw new PresageError('ADMIT_REVOKED', 'this PoP itself has been revoked');
  }
  return {
    privateKey,
    certificate,
    operatorKey,
    genesis,
    cluster,
    own,
    ...(charter && { charter }),
    ...(founders && { founders }),
    ...(members && { members }),
    ...(revocations && { revocations }),
    warnings,
  };
}

/** Reads and verifies a signed charter. Throws `CONFIG_INVALID` or `CHARTER_INVALID`. */
export async function loadCharter(path: string, trust: TrustAnchor): Promise<SignedCharter> {
  const signed = fromPem('CHARTER', await readText(path, 'cluster.charter'), path);
  return openCharter(signed, trust.operatorKey, trust.genesis);
}

/** Verifies a charter with the cluster in the same text. Throws `CONFIG_INVALID` or `CHARTER_INVALID`. */
export function charterWithCluster(
  text: string,
  where: string,
): { cluster: Cluster; genesis: Genesis; charter: Charter } {
  const { cluster, genesis } = clusterIn(text, where);
  const { charter } = openCharter(fromPem('CHARTER', text, where), cluster.operatorKey, genesis);
  return { cluster, genesis, charter };
}

async function loadFounders(path: string | undefined, operatorKey: Uint8Array, genesis: Genesis) {
  if (path === undefined) return undefined;
  const signed = fromPem('FOUNDERS', await readText(path, 'cluster.founders'), path);
  return { list: verifyFounders(signed, operatorKey, genesis), signed };
}

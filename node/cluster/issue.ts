import { generateKeyPairSync } from 'node:crypto';
import { readdir, rm } from 'node:fs/promises';
import { isIP, isIPv4, isIPv6 } from 'node:net';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { revocationsIn, SURVEY_CALL, type Survey } from '../../protocol/admin/operator/calls.ts';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { countryWarnings } from '../../protocol/cluster/charter/countries.ts';
import { encodeCharter, openCharter } from '../../protocol/cluster/charter/document.ts';
import { featuresOf } from '../../protocol/cluster/charter/features.ts';
import {
  type Certificate,
  inspectCertificate,
  issueCertificate,
  validityFrom,
} from '../../protocol/cluster/membership/certificate.ts';
import { type Founder, issueFounders, verifyFounders } from '../../protocol/cluster/membership/founders.ts';
import { decodeCluster, encodeCluster, genesisOf } from '../../protocol/cluster/membership/genesis.ts';
import { type MemberList, retires } from '../../protocol/cluster/membership/members.ts';
import { popIdOf, rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations } from '../../protocol/cluster/membership/revocation.ts';
import { mergeRevocations, RevocationSet } from '../../protocol/cluster/membership/revocation-set.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import type { PopId, RegionId } from '../../protocol/core/ids.ts';
import { siteWarnings } from '../../protocol/sites/warnings.ts';
import { accessWarnings } from './access-warnings.ts';
import { type ClusterKey, delegationIn } from './charter-keys.ts';
import { charterFromToml } from './charter-toml.ts';
import {
  charterWithCluster,
  clusterIn,
  decodeCertificateFile,
  encodeCertificateFile,
  exists,
  loadCharter,
  MEMBERS_FILE,
  REVOCATIONS_FILE,
  readCertificate,
  readDocument,
  readMembers,
  readPrivateKey,
  readRevocations,
  readText,
  toPem,
  writePrivate,
  writePrivateKey,
} from './files.ts';
import { secretWarnings } from './origin-toml.ts';
import { inFile } from './toml-issues.ts';

/** Names of the files in an operator's directory. */
export const OPERATOR_KEY = 'operator.key';
export const CLUSTER_FILE = 'cluster.pem';
export const CHARTER_FILE = 'charter.pem';
/** The charter in TOML, in a cluster that has grown from a standalone PoP. */
export const SOURCE_FILE = 'charter.toml';
export const FOUNDERS_FILE = 'founders.pem';
/** The export from which `keys recover` has created this cluster. */
export const INHERITED_FILE = 'inherited.export';
/** The PoPs and their lists at the last connection. */
export const SURVEY_FILE = 'last.survey';
/** Names that a PoP cannot have, because its files would overwrite the operator's. */
const RESERVED = [
  OPERATOR_KEY,
  CLUSTER_FILE,
  CHARTER_FILE,
  FOUNDERS_FILE,
  MEMBERS_FILE,
  REVOCATIONS_FILE,
].map((file) => file.slice(0, file.lastIndexOf('.')));

/** Key and cluster identity from an operator's directory. */
export interface OperatorFiles extends ClusterKey {
  readonly directory: string;
  /** The last charter of the cluster that this one succeeds. Its sites keep their secrets. */
  readonly inherited?: Charter | undefined;
}

/** Part of the result of work that can be repeated. */
export interface Repeatable {
  /** False if the result existed already. */
  readonly changed: boolean;
}

/** Creates the operator's key and the identity of a cluster, unless the directory has that cluster. */
export async function createOperator(options: {
  readonly directory: string;
  readonly name: string;
  readonly generation?: number;
  readonly force?: boolean;
}): Promise<OperatorFiles & Repeatable> {
  const { directory, name, generation = 1, force = false } = options;
  if (!force && (await exists(join(directory, CLUSTER_FILE)))) {
    const existing = await openOperator(directory);
    const { cluster: there } = existing;
    if (there.name === name && there.generation >= generation) return { ...existing, changed: false };
    throw new PresageError(
      'CONFIG_INVALID',
      `${directory} has the cluster ${there.name}, generation ${there.generation}`,
      {
        remedy: 'Choose another --dir. --force overwrites its key, which ends your control of that cluster.',
      },
    );
  }
  const { privateKey } = generateKeyPairSync('ed25519');
  const cluster = { operatorKey: rawPublicKey(privateKey), name, generation };
  const document = encodeCluster(cluster);
  decodeCluster(document);
  await absent([join(directory, OPERATOR_KEY), join(directory, CLUSTER_FILE)], force);
  for (const file of force ? [INHERITED_FILE, SURVEY_FILE] : [])
    await rm(join(directory, file), { force: true });
  await writePrivateKey(join(directory, OPERATOR_KEY), privateKey);
  await writePrivate(join(directory, CLUSTER_FILE), toPem('CLUSTER', document));
  return {
    directory,
    key: privateKey,
    operatorKey: cluster.operatorKey,
    cluster,
    genesis: genesisOf(cluster),
    changed: true,
  };
}

/** Reads the cluster file of an operator's directory. Throws `CONFIG_INVALID`. */
export async function readCluster(directory: string, what = 'the cluster (--dir)') {
  const path = join(directory, CLUSTER_FILE);
  return clusterIn(await readText(path, what), path);
}

/** Reads an operator's directory. Throws `CONFIG_INVALID` if the key or cluster is missing, or they do not match. */
export async function openOperator(directory: string): Promise<OperatorFiles> {
  const keyPath = join(directory, OPERATOR_KEY);
  if (!(await exists(keyPath))) {
    throw new PresageError('CONFIG_INVALID', `the operator's key: ${keyPath} does not exist`, {
      remedy:
        "Name the operator's directory with --dir. For a new cluster, run `presage keys cluster` first. If the key is lost, see `presage keys recover --help`.",
    });
  }
  const key = await readPrivateKey(keyPath, "the operator's key");
  const { operatorKey, cluster, genesis } = await readCluster(directory, 'the cluster');
  if (!Buffer.from(operatorKey).equals(rawPublicKey(key))) {
    throw new PresageError('CONFIG_INVALID', `${OPERATOR_KEY} and ${CLUSTER_FILE} do not belong together`);
  }
  const old = join(directory, INHERITED_FILE);
  const inherited = (await exists(old))
    ? charterWithCluster(await readText(old, 'the inherited secrets'), old).charter
    : undefined;
  return { directory, key, operatorKey, cluster, genesis, inherited };
}

/** Fields of a certificate. A renewal keeps those that are not set, except `days`. */
export interface PopFields {
  readonly name: string;
  readonly region?: string | undefined;
  readonly addressesV4?: readonly string[];
  readonly addressesV6?: readonly string[];
  readonly http?: number | undefined;
  readonly https?: number | undefined;
  readonly dns?: number | undefined;
  readonly storageCeilingMiB?: number;
  readonly fillCeilingKiBps?: number;
  readonly days?: number | undefined;
}

export const fieldsIn = ({ ports, ...certificate }: Certificate): PopFields => ({ ...certificate, ...ports });

/** A signed certificate that is not saved yet. */
export interface CertificateDraft {
  readonly certificate: Certificate;
  readonly signed: Uint8Array;
  /** The certificate that it renews. */
  readonly previous: Certificate | undefined;
  /** The certificate of the other key that had the name. That key must be retired. */
  readonly displaced?: Certificate | undefined;
}

export interface PopFiles extends CertificateDraft, Repeatable {
  readonly pop: PopId;
  readonly keyPath: string;
  readonly certificatePath: string;
}

/** Sorts addresses by family. Throws `CONFIG_INVALID`. */
export function splitAddresses(
  addresses: readonly string[] | undefined,
): Pick<PopFields, 'addressesV4' | 'addressesV6'> {
  const invalid = addresses?.find((address) => isIP(address) === 0);
  if (invalid !== undefined)
    throw new PresageError('CONFIG_INVALID', `--address ${invalid}: not an IP address`);
  return addresses ? { addressesV4: addresses.filter(isIPv4), addressesV6: addresses.filter(isIPv6) } : {};
}

/** Returns a warning if the operator's directory has a charter without this region. */
export async function regionWarnings(operator: OperatorFiles, region: string): Promise<string[]> {
  const path = join(operator.directory, CHARTER_FILE);
  const regions = (await newestCharter(operator, [path]))?.regions;
  if (regions === undefined || regions.includes(region as RegionId)) return [];
  return [
    `${path} has no region ${region}, only ${regions.join(', ')}. Add the region to the charter and run ` +
      '`presage keys charter`, or choose another one with `presage keys renew NAME --region`.',
  ];
}

export function checkPopName(name: string): void {
  if (RESERVED.includes(name))
    throw new PresageError('CONFIG_INVALID', `the name ${name} is reserved for a file of the operator`);
}

/** Signs a certificate. Throws `ADMIT_*`, or `CONFIG_INVALID` if the name is taken. */
export async function draftCertificate(
  operator: OperatorFiles,
  pop: PopId,
  fields: PopFields,
  options: {
    readonly now: number;
    readonly force?: boolean;
    readonly defaultRegion?: string;
    readonly hasTls?: boolean;
  },
): Promise<CertificateDraft> {
  const { name } = fields;
  checkPopName(name);
  if ((await revocationsOf(operator)).has(pop)) {
    throw new PresageError('ADMIT_REVOKED', `the key of ${name} has been revoked`);
  }
  if (retires(await membersOf(operator), pop))
    throw new PresageError('ADMIT_RETIRED', `the key of ${name} has been retired`);
  const path = join(operator.directory, `${name}.pem`);
  const existing = (await exists(path)) ? await readCertificate(path) : undefined;
  const previous = existing?.pop === pop ? existing : undefined;
  if (existing && !previous && !options.force) {
    throw new PresageError('CONFIG_INVALID', `${path} belongs to another PoP with that name`, {
      remedy: `Choose another name. To replace that PoP and retire its key, add --force or run \`presage keys replace ${name}\`.`,
    });
  }
  const region = fields.region ?? previous?.region ?? options.defaultRegion;
  if (region === undefined) throw new PresageError('CONFIG_INVALID', 'a new PoP needs --region');
  const ports = previous?.ports ?? { http: 80, https: options.hasTls ? 443 : 0, dns: 53 };
  const certificate: Certificate = {
    genesis: operator.genesis,
    pop,
    name,
    region: region as RegionId,
    addressesV4: fields.addressesV4 ?? previous?.addressesV4 ?? [],
    addressesV6: fields.addressesV6 ?? previous?.addressesV6 ?? [],
    ports: {
      http: fields.http ?? ports.http,
      https: fields.https ?? ports.https,
      dns: fields.dns ?? ports.dns,
    },
    storageCeilingMiB: fields.storageCeilingMiB ?? previous?.storageCeilingMiB ?? 0,
    fillCeilingKiBps: fields.fillCeilingKiBps ?? previous?.fillCeilingKiBps ?? 0,
    ...validityFrom(options.now, fields.days),
  };
  return {
    certificate,
    signed: issueCertificate(certificate, operator.key),
    previous,
    displaced: previous ? undefined : existing,
  };
}

/** Returns the certificate of a name, as its own `previous`, if it is still valid and has these fields. */
export async function standingCertificate(
  operator: OperatorFiles,
  { days: _, ...fields }: PopFields,
  now: number,
): Promise<CertificateDraft | undefined> {
  const issued = await readIssued(operator, join(operator.directory, `${fields.name}.pem`)).catch(
    () => undefined,
  );
  if (!issued) return undefined;
  const { certificate } = issued;
  const has = new Map(Object.entries(fieldsIn(certificate)));
  const stands =
    now < certificate.expiry &&
    Object.entries(fields).every(
      ([name, value]) => value === undefined || isDeepStrictEqual(value, has.get(name)),
    ) &&
    !retires(await membersOf(operator), certificate.pop) &&
    !(await revocationsOf(operator)).has(certificate.pop);
  return stands ? { ...issued, previous: certificate } : undefined;
}

/**
 * Writes `NAME.pem` to `directory`, and returns its path. The operator's directory always gets a copy, for `founders`,
 * `renew` and `revoke`.
 */
export async function saveCertificate(
  operator: OperatorFiles,
  { certificate, signed }: CertificateDraft,
  directory = operator.directory,
): Promise<string> {
  const file = `${certificate.name}.pem`;
  for (const target of new Set([operator.directory, directory])) {
    await writePrivate(join(target, file), encodeCertificateFile(operator.cluster, signed));
  }
  return join(directory, file);
}

/** Writes a PoP's certificate and a new key `NAME.key`, unless both exist as wanted. With `keyPath`, certifies that key instead. */
export async function createPop(
  operator: OperatorFiles,
  fields: PopFields,
  options: {
    readonly directory?: string | undefined;
    readonly keyPath?: string | undefined;
    readonly force?: boolean;
    readonly now: number;
  },
): Promise<PopFiles> {
  const { force = false, directory = operator.directory } = options;
  const keyPath = options.keyPath ?? join(directory, `${fields.name}.key`);
  const certificatePath = join(directory, `${fields.name}.pem`);
  if (!force && !options.keyPath && (await exists(keyPath)) && (await exists(certificatePath))) {
    const pop = popIdOf(await readPrivateKey(keyPath, 'the key of the PoP'));
    const standing = await standingCertificate(operator, fields, options.now);
    if (standing?.certificate.pop === pop)
      return { ...standing, pop, keyPath, certificatePath, changed: false };
  }
  const key = options.keyPath
    ? await readPrivateKey(options.keyPath, 'the key of the PoP')
    : generateKeyPairSync('ed25519').privateKey;
  const pop = popIdOf(key);
  const draft = await draftCertificate(operator, pop, fields, options);
  if (!draft.previous) await absent([certificatePath], force);
  if (!options.keyPath) {
    await absent([keyPath], force);
    await writePrivateKey(keyPath, key);
  }
  await saveCertificate(operator, draft, directory);
  return { ...draft, pop, keyPath, certificatePath, changed: true };
}

export interface CharterFile extends Repeatable {
  readonly path: string;
  readonly version: number;
  /** Features in use that not every release can read. */
  readonly features: readonly string[];
  readonly warnings: readonly string[];
}

/**
 * Signs a charter written in TOML, which was read from `file`, and writes it to `path`. Without `force`, throws
 * `CONFIG_INVALID` if the one there differs and its version is not lower: a cluster accepts only one charter per version.
 */
export async function createCharter(
  operator: OperatorFiles,
  toml: string,
  options: { readonly path?: string | undefined; readonly file?: string; readonly force?: boolean } = {},
): Promise<CharterFile> {
  const usual = join(operator.directory, CHARTER_FILE);
  const path = options.path ?? usual;
  const previous = await newestCharter(operator, [path, usual]);
  const { cluster, genesis, key } = operator;
  const { file } = options;
  const charter = inFile(file, () =>
    charterFromToml(toml, cluster.name, genesis, key, previous, file && dirname(file), operator.inherited),
  );
  const document = inFile(file, () => encodeCharter(charter, genesis, key));
  const there =
    !options.force && (await exists(path)) ? (await loadCharter(path, operator)).charter : undefined;
  const version = Math.max(charter.version, there?.version ?? 0);
  const changed = version !== there?.version;
  if (changed) await writePrivate(path, toPem('CHARTER', document));
  else if (
    !isDeepStrictEqual({ ...openCharter(document, operator.operatorKey, genesis).charter, version }, there)
  ) {
    throw new PresageError(
      'CONFIG_INVALID',
      `version = ${charter.version}, but ${path} has version ${version}`,
      {
        remedy: `Set \`version = ${version + 1}\` in the TOML, or change a running cluster with \`presage apply\`. Use --force only if no PoP has seen the signed charter.`,
      },
    );
  }
  const warnings = charterWarnings(charter, previous);
  return { path, version, changed, features: featuresOf(charter), warnings };
}

/** Returns what the operator should know about a charter that replaces `previous`. */
export const charterWarnings = (charter: Charter, previous: Charter | undefined): string[] => [
  ...accessWarnings(charter, previous),
  ...secretWarnings(charter),
  ...siteWarnings(charter.sites),
  ...countryWarnings(charter),
];

/** Returns the charter with the highest version in these files. Skips those that are missing or invalid. */
async function newestCharter(
  operator: OperatorFiles,
  paths: readonly string[],
): Promise<Charter | undefined> {
  const found = await Promise.all(paths.map((path) => loadCharter(path, operator).catch(() => undefined)));
  return found.flatMap((signed) => signed?.charter ?? []).sort((a, b) => b.version - a.version)[0];
}

export interface FoundersFile extends Repeatable {
  readonly path: string;
  /** Names of the founders. */
  readonly founders: readonly string[];
  /** Warning for the operator, if an existing list was replaced. */
  readonly warning?: string;
}

/**
 * Signs the list of a cluster's first members. With no `certificates`, uses all in the operator's directory. Throws
 * `FOUNDERS_INVALID`, or `CONFIG_INVALID` if a list of other PoPs exists and `force` is not set.
 */
export async function createFounders(
  operator: OperatorFiles,
  certificates: readonly string[],
  options: { readonly path?: string | undefined; readonly force?: boolean } = {},
): Promise<FoundersFile> {
  const { directory, genesis, key } = operator;
  const path = options.path ?? join(directory, FOUNDERS_FILE);
  const files = certificates.length > 0 ? certificates : await certificatesIn(directory);
  if (files.length === 0) {
    throw new PresageError(
      'CONFIG_INVALID',
      `${directory} contains no certificates: create them with \`presage keys pop\`, or name their files`,
    );
  }
  const signed = await Promise.all(
    files.map(async (file) => decodeCertificateFile(await readText(file, 'a certificate'), file).certificate),
  );
  const document = issueFounders(signed, genesis, key);
  const listed = (list: Uint8Array) =>
    verifyFounders(list, operator.operatorKey, genesis).map(({ certificate }) => certificate);
  const wanted = listed(document);
  const founders = wanted.map(({ name }) => name);
  const replaces = await exists(path);
  if (replaces && !options.force) {
    const there = listed(await readDocument('FOUNDERS', path));
    if (
      isDeepStrictEqual(
        there.map(({ pop }) => pop),
        wanted.map(({ pop }) => pop),
      )
    )
      return { path, founders, changed: false };
    await absent([path], false);
  }
  await writePrivate(path, toPem('FOUNDERS', document));
  return {
    path,
    founders,
    changed: true,
    ...(replaces && {
      warning:
        'The founders of a cluster must never change once a PoP has started with them: PoPs with different lists ' +
        'never agree. To restart consensus with other PoPs, run `presage keys members`.',
    }),
  };
}

async function certificatesIn(directory: string): Promise<string[]> {
  const found: string[] = [];
  for (const name of (await readdir(directory)).filter((file) => file.endsWith('.pem')).sort()) {
    const path = join(directory, name);
    if ((await readText(path, 'the file')).includes('-----BEGIN PRESAGE CERTIFICATE-----')) found.push(path);
  }
  return found;
}

/** Returns the certificates in the operator's directory. */
export const issuedCertificates = async ({ directory }: OperatorFiles): Promise<Certificate[]> =>
  Promise.all((await certificatesIn(directory)).map((path) => readCertificate(path)));

/** Returns the certificates in the operator's directory that the operator has signed, with their signed form. */
export async function issuedPops(operator: OperatorFiles): Promise<Founder[]> {
  const paths = await certificatesIn(operator.directory);
  const results = await Promise.allSettled(paths.map((path) => readIssued(operator, path)));
  return results.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
}

async function readIssued({ operatorKey, genesis }: OperatorFiles, path: string): Promise<Founder> {
  const signed = decodeCertificateFile(await readText(path, 'a certificate'), path).certificate;
  return { certificate: inspectCertificate(signed, operatorKey, genesis), signed };
}

/** Returns the operator's list of members, if there is one. */
export const membersOf = (operator: OperatorFiles): Promise<MemberList | undefined> =>
  readMembers({ charter: join(operator.directory, CHARTER_FILE) }, operator);

/** Returns what the last connection has found. Undefined if that is missing or damaged. */
export const lastSurveyOf = ({ directory }: OperatorFiles): Promise<Survey | undefined> =>
  readDocument('SURVEY', join(directory, SURVEY_FILE))
    .then(SURVEY_CALL.reply.decode)
    .catch(() => undefined);

/** Returns the revocations that the operator has signed here, or has found at the last connection. */
export async function revocationsOf(operator: OperatorFiles): Promise<RevocationSet> {
  const own = await readRevocations({ charter: join(operator.directory, CHARTER_FILE) });
  const survey = await lastSurveyOf(operator);
  return new RevocationSet(operator, [...(own ? [own] : []), ...(survey ? revocationsIn(survey) : [])]);
}

/** Signs a new version of the revocation list, with these PoPs added. */
export async function revoke(
  operator: OperatorFiles,
  pops: readonly string[],
  options: { readonly reason?: string; readonly since?: number; readonly now: number },
): Promise<{ path: string; version: number; revoked: number; signed: Uint8Array }> {
  const path = join(operator.directory, REVOCATIONS_FILE);
  const before = await revocationsOf(operator);
  const { since } = options;
  const added = pops.map((pop) => ({
    pop: pop as PopId,
    at: options.now,
    reason: options.reason ?? '',
    ...(since !== undefined && { since }),
  }));
  const list = {
    genesis: operator.genesis,
    version: before.version + 1,
    revoked: mergeRevocations([...before.revoked, ...added]),
  };
  const signed = issueRevocations(list, operator.key);
  await writePrivate(path, toPem('REVOCATIONS', signed));
  return { path, version: list.version, revoked: list.revoked.length, signed };
}

/** Returns `text` if it is a peer id, or else the peer id in the file of a certificate or charter key at that path. */
export async function popIdFrom(text: string): Promise<string> {
  if (/^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/.test(text)) return text;
  const content = await readText(text, 'the certificate');
  if (content.includes('PRESAGE DELEGATION')) return delegationIn(content, text).key;
  return (await readCertificate(text)).pop;
}

async function absent(paths: readonly string[], force: boolean): Promise<void> {
  for (const path of paths) {
    if (!force && (await exists(path))) {
      throw new PresageError('CONFIG_INVALID', `${path} exists; --force overwrites it`);
    }
  }
}

import { createPrivateKey, generateKeyPairSync, type KeyObject, sign } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { AgreementMembership } from '../../actors/supervision/parts.ts';
import type { Charter } from '../../protocol/charter/charter.ts';
import { type CharterTerms, NO_CHARTER } from '../../protocol/charter/terms.ts';
import type { Decision } from '../../protocol/decision/decision.ts';
import { encodeOperation, leaveStatement } from '../../protocol/decision/roster.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { PopId, RegionId } from '../../protocol/ids.ts';
import { inspectCertificate, issueCertificate } from '../../protocol/membership/certificate.ts';
import type { Founder } from '../../protocol/membership/founders.ts';
import { type Genesis, genesisOf } from '../../protocol/membership/genesis.ts';
import { popIdOf, rawPublicKey } from '../../protocol/membership/pop-key.ts';
import type { Random } from '../../protocol/ports/random.ts';
import type { Config } from '../config/config.ts';
import { decodeCertificateFile, loadMembership, type Membership, readText } from './files.ts';
import { standaloneCharter } from './standalone.ts';

/** Who this PoP is and which cluster it belongs to. */
export interface Identity {
  readonly self: PopId;
  readonly name: string;
  readonly region: RegionId;
  readonly privateKey: KeyObject;
  /** As the files have it at the start; for the one in force see `ActiveCharter`. */
  readonly charter: Charter;
  /** Its own certificate; in a cluster of one it is its own operator. */
  readonly own: Founder;
  /** Absent in a cluster of one. */
  readonly membership: Membership | undefined;
  /** Absent where a PoP of a cluster has no list of its founders: it cannot agree on anything. */
  readonly cluster: ClusterGenesis | undefined;
}

/** What agreement begins from (see `originState`), the same at every PoP of the cluster. */
export interface ClusterGenesis {
  readonly genesis: Genesis;
  /** 32 raw bytes. */
  readonly operatorKey: Uint8Array;
  readonly founders: readonly Founder[];
  /** Those of no charter: the first charter is decided as any later one is, as PoPs may start with different files. */
  readonly terms: CharterTerms;
}

/** Returns the name in the certificate of a PoP, or `config.name` of a standalone PoP. Throws as `loadIdentity` does. */
export async function readName({ name, cluster: { certificate: path } }: Config): Promise<string> {
  if (path === undefined) return name;
  const { cluster, certificate } = decodeCertificateFile(await readText(path, 'cluster.certificate'), path);
  return inspectCertificate(certificate, cluster.operatorKey, genesisOf(cluster)).name;
}

const LONE_KEY = 'pop.key';
/** Name of the cluster of one, part of its genesis. */
const LONE_CLUSTER = 'lone';
/** The end of the year 9999: a PoP alone never shuts itself out. */
const NEVER_MS = 253_402_300_799_000;

/**
 * Reads key, certificate and charter, or makes a key for a cluster of one. Fails with `CONFIG_INVALID`, `ADMIT_*`,
 * `CHARTER_INVALID` or `FOUNDERS_INVALID`, naming file and remedy.
 */
export async function loadIdentity(config: Config, now: number): Promise<Identity> {
  const { certificate, key } = config.cluster;
  if (certificate === undefined) return lone(config, now);
  if (key === undefined) {
    throw new PresageError(
      'CONFIG_INVALID',
      'cluster.key is missing: give the key that the certificate was issued for',
    );
  }
  const membership = await loadMembership({ ...config.cluster, certificate, key }, now);
  if (!membership.charter) {
    throw new PresageError(
      'CONFIG_INVALID',
      'cluster.charter is missing: sign one with `presage keys charter`',
    );
  }
  const { own, privateKey, genesis, operatorKey } = membership;
  return {
    self: own.pop,
    name: own.name,
    region: own.region,
    privateKey,
    charter: membership.charter.charter,
    own: { certificate: own, signed: membership.certificate },
    membership,
    cluster: membership.founders && {
      ...{ genesis, operatorKey, founders: membership.founders.list, terms: NO_CHARTER },
    },
  };
}

/**
 * Its own operator, and its only founder, whom it vouches for anew at every start: name and region may have changed.
 */
async function lone(config: Config, now: number): Promise<Identity> {
  const privateKey = await loneKey(join(config.dataDir, LONE_KEY));
  const raw = Buffer.from(privateKey.export({ format: 'jwk' }).d ?? '', 'base64url');
  const charter = standaloneCharter({
    region: config.region,
    origin: config.origin,
    epochMs: config.epoch.length,
    key: raw,
  });
  const region = config.region as RegionId;
  const self = popIdOf(privateKey);
  const operatorKey = rawPublicKey(privateKey);
  const genesis = genesisOf({ operatorKey, name: LONE_CLUSTER, generation: 1 });
  const signed = issueCertificate(
    {
      ...{ genesis, pop: self, name: config.name.toLowerCase(), region },
      ...{ addressesV4: [], addressesV6: [], ports: { http: 0, https: 0, dns: 0 } },
      ...{ storageCeilingMiB: 0, fillCeilingKiBps: 0, notBefore: now, expiry: NEVER_MS },
    },
    privateKey,
  );
  const founder: Founder = { certificate: inspectCertificate(signed, operatorKey, genesis), signed };
  return {
    ...{ self, name: config.name, region, privateKey, charter, own: founder, membership: undefined },
    cluster: {
      ...{ genesis, operatorKey, founders: [founder] },
      terms: { ...NO_CHARTER, epochMs: charter.epochMs },
    },
  };
}

async function loneKey(path: string): Promise<KeyObject> {
  try {
    return createPrivateKey(await readFile(path));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') {
      throw new PresageError(
        'STORE_CORRUPT',
        `${path} is not a private key: move it away, and a new identity is made`,
        {},
        error,
      );
    }
  }
  const { privateKey } = generateKeyPairSync('ed25519');
  await writeFile(path, privateKey.export({ type: 'pkcs8', format: 'pem' }), { mode: 0o600, flag: 'wx' });
  return privateKey;
}

/** What a PoP takes part in the agreement with; undefined where no list of founders is known. */
export function agreementMembership(
  { self, privateKey, membership }: Pick<Identity, 'self' | 'privateKey' | 'membership'>,
  options: {
    readonly origin: ClusterGenesis | undefined;
    readonly epochMs: number;
    readonly random: Random;
    readonly decided: (decision: Decision) => void;
  },
): AgreementMembership | undefined {
  const { origin, epochMs, random, decided } = options;
  if (!origin) return undefined;
  const { genesis, operatorKey, founders } = origin;
  return {
    setup: {
      ...{ genesis, operatorKey, founders, epochMs, seed: random.uint32() },
      privateKey: new Uint8Array(privateKey.export({ format: 'der', type: 'pkcs8' })),
    },
    joining: membership && encodeOperation({ kind: 'join', certificate: membership.certificate }),
    leave(from, to) {
      const signature = new Uint8Array(sign(null, leaveStatement(genesis, from, to), privateKey));
      return encodeOperation({ kind: 'leave', pop: self, from, to, signature });
    },
    decided,
  };
}

import { createPrivateKey, generateKeyPairSync, type KeyObject } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ConsensusMembership } from '../../actors/supervision/parts.ts';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import {
  inspectCertificate,
  issueCertificate,
  NEVER_MS,
  renews,
} from '../../protocol/cluster/membership/certificate.ts';
import type { Founder } from '../../protocol/cluster/membership/founders.ts';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import { popIdOf, rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import type { Decision } from '../../protocol/consensus/decision/decision.ts';
import {
  chainIdOf,
  encodeOperation,
  type LaterGeneration,
  leaveStatement,
} from '../../protocol/consensus/decision/roster.ts';
import { sign } from '../../protocol/core/ed25519.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import type { PopId, RegionId } from '../../protocol/core/ids.ts';
import type { Random } from '../../protocol/core/ports/random.ts';
import type { Config } from '../config/config.ts';
import { loadMembership, type Membership, readCertificate } from './files.ts';
import { standaloneCharter, standaloneGenesis } from './standalone.ts';

/** Identity of this PoP and of its cluster. */
export interface Identity {
  readonly self: PopId;
  readonly name: string;
  readonly region: RegionId;
  readonly privateKey: KeyObject;
  /** The key that encrypts the data directory, if that is from when this PoP was standalone. */
  readonly storageKey?: KeyObject;
  /** The charter at startup. `ActiveCharter` has the current one. */
  readonly charter: Charter;
  /** This PoP's certificate at startup. `OwnCertificate` has the current one. That of a standalone PoP is self-signed. */
  readonly own: Founder;
  /** Undefined for a standalone PoP. */
  readonly membership: Membership | undefined;
  /** Undefined if the PoP belongs to a cluster but has no `cluster.founders`. */
  readonly cluster: ClusterGenesis | undefined;
}

/** Inputs of the genesis state of consensus (`genesisState`). They must be the same on all PoPs. */
export interface ClusterGenesis extends TrustAnchor {
  /** The first members of the generation. */
  readonly founders: readonly Founder[];
  /** Undefined for the generation of the founders. */
  readonly generation?: LaterGeneration;
}

/** Returns the name in the certificate of a PoP, or `config.name` of a standalone PoP. Throws like `loadIdentity`. */
export async function readName({ name, cluster: { certificate: path } }: Config): Promise<string> {
  return path === undefined ? name : (await readCertificate(path, 'cluster.certificate')).name;
}

/** File in the data directory. */
export const STANDALONE_KEY = 'pop.key';
/** File in the data directory with the last certificate that the operator has delivered. */
export const RENEWED_FILE = 'renewed.pem';

/**
 * Reads the key, certificate and charter, or creates the identity of a standalone PoP. Throws `CONFIG_INVALID`,
 * `ADMIT_*`, `CHARTER_INVALID`, `FOUNDERS_INVALID` or `STORE_CORRUPT`.
 */
export async function loadIdentity(config: Config, now: number): Promise<Identity> {
  const { certificate, key } = config.cluster;
  if (certificate === undefined) return standaloneIdentity(config, now);
  if (key === undefined) {
    throw new PresageError(
      'CONFIG_INVALID',
      'cluster.key is missing: set it to the key that the certificate was issued for',
    );
  }
  const newest = await newerOf(certificate, join(config.dataDir, RENEWED_FILE));
  const membership = await loadMembership({ ...config.cluster, certificate: newest, key }, now);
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
      genesis,
      operatorKey,
      founders: membership.founders.list,
    },
  };
}

/** Returns the path `renewed` if its certificate renews that at `configured`, or else `configured`. */
async function newerOf(configured: string, renewed: string): Promise<string> {
  const [old, fresh] = await Promise.all(
    [configured, renewed].map((path) => readCertificate(path).catch(() => undefined)),
  );
  const isSamePop = old?.pop === fresh?.pop && old?.genesis === fresh?.genesis;
  return old && fresh && isSamePop && renews(fresh, old) ? renewed : configured;
}

/**
 * Returns the identity of a standalone PoP, which is its own operator and only founder. Issues a new certificate at
 * every start, because the name or region may have changed.
 */
async function standaloneIdentity(config: Config, now: number): Promise<Identity> {
  const privateKey = await standaloneKey(join(config.dataDir, STANDALONE_KEY));
  const charter = standaloneCharter(config, privateKey);
  const region = config.region as RegionId;
  const self = popIdOf(privateKey);
  const operatorKey = rawPublicKey(privateKey);
  const genesis = standaloneGenesis(privateKey);
  const signed = issueCertificate(
    {
      genesis,
      pop: self,
      name: config.name.toLowerCase(),
      region,
      addressesV4: [],
      addressesV6: [],
      ports: { http: 0, https: 0, dns: 0 },
      storageCeilingMiB: 0,
      fillCeilingKiBps: 0,
      notBefore: now,
      expiry: NEVER_MS,
    },
    privateKey,
  );
  const founder: Founder = { certificate: inspectCertificate(signed, operatorKey, genesis), signed };
  return {
    self,
    name: config.name,
    region,
    privateKey,
    charter,
    own: founder,
    membership: undefined,
    cluster: {
      genesis,
      operatorKey,
      founders: [founder],
    },
  };
}

async function standaloneKey(path: string): Promise<KeyObject> {
  try {
    return createPrivateKey(await readFile(path));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') {
      throw new PresageError(
        'STORE_CORRUPT',
        `${path} is not a private key: remove it to create a new identity`,
        {},
        error,
      );
    }
  }
  const { privateKey } = generateKeyPairSync('ed25519');
  const pem = privateKey.export({ type: 'pkcs8', format: 'pem' });
  await writeFile(path, pem, { mode: 0o600, flag: 'wx' }).catch(async (error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOSPC') throw error;
    // An empty file would make the next start fail too.
    await rm(path, { force: true });
    throw new PresageError('STORE_FULL', `${path} cannot be written`, {}, error);
  });
  return privateKey;
}

/** Returns the credentials and operations that this PoP needs for consensus, or `undefined` without founders. */
export function consensusMembership(
  { self, privateKey, membership, own }: Pick<Identity, 'self' | 'privateKey' | 'membership' | 'own'>,
  options: {
    readonly cluster: ClusterGenesis | undefined;
    readonly epochMs: number;
    readonly random: Random;
    readonly decided: (decision: Decision) => void;
  },
): ConsensusMembership | undefined {
  const { cluster, epochMs, random, decided } = options;
  if (!cluster) return undefined;
  const { genesis, generation, operatorKey, founders } = cluster;
  return {
    setup: {
      genesis,
      generation,
      operatorKey,
      founders,
      epochMs,
      seed: random.uint32(),
      privateKey: new Uint8Array(privateKey.export({ format: 'der', type: 'pkcs8' })),
    },
    joining: membership && encodeOperation({ kind: 'join', certificate: own.signed }),
    leave(from, to) {
      const signature = sign(leaveStatement(chainIdOf(cluster), from, to), privateKey);
      return encodeOperation({ kind: 'leave', pop: self, from, to, signature });
    },
    decided,
  };
}

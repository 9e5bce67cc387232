import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import { stringify } from 'smol-toml';
import { PresageError } from '../../protocol/errors.ts';
import type { Grant } from '../../protocol/joining/grant.ts';
import type { Token } from '../../protocol/joining/invitation.ts';
import type { Certificate } from '../../protocol/membership/certificate.ts';
import {
  encodeCertificateFile,
  exists,
  loadMembership,
  type Membership,
  REVOCATIONS_FILE,
  readCertificate,
  readPrivateKey,
  toPem,
  writePrivate,
  writePrivateKey,
} from '../cluster/files.ts';
import { CHARTER_FILE, FOUNDERS_FILE } from '../cluster/issue.ts';
import { printEndpoint } from '../config/units.ts';

/** The files that `presage join` writes, as values of `cluster.*`. They have the same names on all PoPs. */
const FILES = { key: 'pop.key', certificate: 'pop.pem', charter: CHARTER_FILE, founders: FOUNDERS_FILE };
export const CONFIG_FILE = 'presage.toml';

/** Returns the certificate of an earlier join, if any. Throws `CONFIG_INVALID` if it belongs to another cluster. */
export async function currentCertificate(
  directory: string,
  { trust }: Token,
): Promise<Certificate | undefined> {
  const path = join(directory, FILES.certificate);
  if (!(await exists(path))) return undefined;
  const certificate = await readCertificate(path);
  if (certificate.genesis === trust.genesis) return certificate;
  throw new PresageError('CONFIG_INVALID', `${path} belongs to another cluster: choose another --dir`);
}

/** Reads the PoP's private key, and creates it first if necessary. */
export async function obtainKey(directory: string): Promise<KeyObject> {
  const path = join(directory, FILES.key);
  if (!(await exists(path))) await writePrivateKey(path, generateKeyPairSync('ed25519').privateKey);
  return readPrivateKey(path, 'the key of this PoP');
}

/** Writes the documents of a grant, and verifies them as the daemon will. */
export async function installGrant(directory: string, grant: Grant, { cluster }: Token): Promise<Membership> {
  const paths = {
    key: join(directory, FILES.key),
    certificate: join(directory, FILES.certificate),
    charter: join(directory, FILES.charter),
    founders: join(directory, FILES.founders),
  };
  await writePrivate(paths.charter, toPem('CHARTER', grant.charter));
  await writePrivate(paths.founders, toPem('FOUNDERS', grant.founders));
  if (grant.revocations)
    await writePrivate(join(directory, REVOCATIONS_FILE), toPem('REVOCATIONS', grant.revocations));
  await writePrivate(paths.certificate, encodeCertificateFile(cluster, grant.certificate));
  return loadMembership(paths, Date.now());
}

export interface LocalSettings {
  readonly dataDir: string;
  readonly p2p: {
    readonly bootstrap: readonly string[];
    readonly listen: readonly string[] | undefined;
    readonly transfer: string | undefined;
  };
}

/** Returns a configuration in TOML that serves the addresses and ports of a certificate. */
export function configurationFor({ own, founders }: Membership, { dataDir, p2p }: LocalSettings): string {
  const { addressesV4, addressesV6, ports } = own;
  // With bootstrap addresses, the first PoP would not be ready until a second one joins.
  const isFirst = founders?.list.every(({ certificate }) => certificate.pop === own.pop);
  const local = Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  const hosts = [...addressesV4, ...addressesV6].filter((host) => local.includes(host));
  const wildcard = addressesV6.length > 0 ? '::' : '0.0.0.0';
  // A local resolver often has port 53 on a loopback address, which rules out the wildcard.
  const dns = (hosts.length > 0 ? hosts : [wildcard]).map((host) => printEndpoint({ host, port: ports.dns }));
  return stringify({
    dataDir,
    cluster: FILES,
    http: { listen: ports.http === 0 ? 'off' : printEndpoint({ host: wildcard, port: ports.http }) },
    dns: { listen: ports.dns === 0 ? 'off' : dns },
    p2p: isFirst ? { ...p2p, bootstrap: [] } : p2p,
  });
}

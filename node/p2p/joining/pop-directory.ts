import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { readFile, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { ApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import type { Grant } from '../../../protocol/cluster/joining/grant.ts';
import type { Invitation } from '../../../protocol/cluster/joining/invitation.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { type Cluster, genesisOf } from '../../../protocol/cluster/membership/genesis.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import {
  encodeCertificateFile,
  exists,
  loadMembership,
  MEMBERS_FILE,
  type Membership,
  REVOCATIONS_FILE,
  readCertificate,
  readPrivateKey,
  toPem,
  writePrivate,
  writePrivateKey,
} from '../../cluster/files.ts';
import { STANDALONE_KEY } from '../../cluster/identity.ts';
import { CHARTER_FILE, FOUNDERS_FILE } from '../../cluster/issue.ts';
import { instant } from '../../platform/terminal.ts';

/** The files of a PoP that has joined, as values of `cluster.*`. They have the same names on all PoPs. */
export const FILES = {
  key: 'pop.key',
  certificate: 'pop.pem',
  charter: CHARTER_FILE,
  founders: FOUNDERS_FILE,
};
/** Has the id of the invitation with which the PoP has joined last. */
const JOINED_FILE = 'joined';

export type PopFiles = typeof FILES;

export const filesIn = (directory: string): PopFiles => ({
  key: join(directory, FILES.key),
  certificate: join(directory, FILES.certificate),
  charter: join(directory, FILES.charter),
  founders: join(directory, FILES.founders),
});

/** The files of a PoP that joins a cluster. */
export class PopDirectory {
  readonly #directory: string;
  readonly #cluster: Cluster;
  readonly #paths: PopFiles;
  readonly #force: boolean;

  /** With `force`, the PoP may leave another cluster, or take another key. */
  constructor(paths: PopFiles, cluster: Cluster, force: boolean) {
    this.#directory = dirname(paths.charter);
    this.#cluster = cluster;
    this.#force = force;
    this.#paths = paths;
  }

  /** Returns the certificate of an earlier join, if any. Throws `CONFIG_INVALID` if it belongs to another cluster. */
  async certificate(): Promise<Certificate | undefined> {
    const path = this.#paths.certificate;
    if (!(await exists(path))) return undefined;
    const certificate = await readCertificate(path);
    if (this.#force || certificate.genesis === genesisOf(this.#cluster)) return certificate;
    const remedy = 'Choose another --data-dir. After `presage keys recover`, add --force.';
    throw new PresageError('CONFIG_INVALID', `${path} belongs to another cluster`, { remedy });
  }

  /** Returns the files as the daemon would read them, if they are complete and of this cluster. */
  async membership(): Promise<Membership | undefined> {
    const found = await loadMembership(this.#paths, Date.now()).catch(() => undefined);
    return found?.genesis === genesisOf(this.#cluster) ? found : undefined;
  }

  /** Reads the PoP's private key, and creates it first if necessary. */
  async obtainKey(): Promise<KeyObject> {
    const path = this.#paths.key;
    if (!(await exists(path))) await writePrivateKey(path, generateKeyPairSync('ed25519').privateKey);
    return readPrivateKey(path, 'the key of this PoP');
  }

  /** Installs an approved token. It may be for the key of the standalone PoP in `dataDir`. Throws `JOIN_TOKEN`. */
  async redeem(token: ApprovedToken, dataDir: string): Promise<Membership> {
    const { expiry, pop } = token.own;
    if (Date.now() >= expiry) throw new PresageError('JOIN_TOKEN', `the token expired at ${instant(expiry)}`);
    const own = await readPrivateKey(join(dataDir, STANDALONE_KEY), 'the key').catch(() => undefined);
    await this.#takeKey(own && popIdOf(own) === pop ? { ...token, key: own } : token);
    return this.install(token.grant, token.members);
  }

  /** Makes sure that the PoP has the key that a token is for. Throws `JOIN_TOKEN`. */
  async #takeKey({ key, own: { name, pop } }: ApprovedToken): Promise<void> {
    const path = this.#paths.key;
    const held = (await exists(path)) ? popIdOf(await this.obtainKey()) : undefined;
    if (held === pop) return;
    if (!key) {
      const remedy = `Run this on ${name}, with the --data-dir of its PoP. For a new machine, run \`presage keys replace ${name}\`, and invite it again.`;
      throw new PresageError('JOIN_TOKEN', `the token needs the key ${pop} in ${path}`, { remedy });
    }
    if (held && !this.#force) {
      const remedy = 'Use the token of this machine. To give it the key in the token, add --force.';
      throw new PresageError(
        'JOIN_TOKEN',
        `the token is for ${name} with the key ${pop}, but ${path} is ${held}`,
        { remedy },
      );
    }
    if (held) await rename(path, `${path}.old`);
    await writePrivateKey(path, key);
  }

  /** Writes the documents of a grant, and verifies them as the daemon will. The certificate comes last. */
  async install(grant: Grant, members?: Uint8Array): Promise<Membership> {
    const paths = this.#paths;
    const lists = {
      revocations: join(this.#directory, REVOCATIONS_FILE),
      members: join(this.#directory, MEMBERS_FILE),
    };
    const earlier = await this.certificate();
    if (earlier && earlier.genesis !== genesisOf(this.#cluster))
      for (const path of Object.values(lists)) await rm(path, { force: true });
    await writePrivate(paths.charter, toPem('CHARTER', grant.charter));
    await writePrivate(paths.founders, toPem('FOUNDERS', grant.founders));
    if (grant.revocations) await writePrivate(lists.revocations, toPem('REVOCATIONS', grant.revocations));
    if (members) await writePrivate(lists.members, toPem('MEMBERS', members));
    await writePrivate(paths.certificate, encodeCertificateFile(this.#cluster, grant.certificate));
    return loadMembership(paths, Date.now());
  }

  async hasUsed({ id }: Invitation): Promise<boolean> {
    return (await readFile(join(this.#directory, JOINED_FILE), 'utf8').catch(() => '')) === id;
  }

  markUsed({ id }: Invitation): Promise<void> {
    return writePrivate(join(this.#directory, JOINED_FILE), id);
  }
}

import { dirname, join } from 'node:path';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import {
  encodeCharter,
  openCharter,
  type SignedCharter,
} from '../../../protocol/cluster/charter/document.ts';
import { checkDelegation } from '../../../protocol/cluster/membership/delegation.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import type { CharterKey } from '../../cluster/charter-keys.ts';
import { charterFromTable } from '../../cluster/charter-toml.ts';
import { withInherited, withSecrets } from '../../cluster/delegated-secrets.ts';
import { loadCharter, toPem, writePrivate } from '../../cluster/files.ts';
import { CHARTER_FILE, type OperatorFiles } from '../../cluster/issue.ts';
import { inFile } from '../../cluster/toml-issues.ts';
import { dialCluster, openLink } from '../../p2p/operator/connect.ts';
import type { ClusterLink } from '../../p2p/operator/link.ts';

/** The key with which a run of `presage apply` connects and signs. */
export type CharterSigner = OperatorFiles | CharterKey;

export const isOperator = (signer: CharterSigner): signer is OperatorFiles => 'directory' in signer;

/** Throws `CLUSTER_UNREACHABLE` or `OPERATOR_REFUSED`. */
export function connect(signer: CharterSigner, via: readonly string[] | undefined): Promise<ClusterLink> {
  if (isOperator(signer)) return openLink(signer, { via });
  checkDelegation({ ...signer, key: popIdOf(signer.key) }, Date.now(), () => false);
  return dialCluster(signer, via ?? signer.addresses, signer.known);
}

/** Signs the table of `file` as `version`. `known` are the cluster's charters, the newest first. */
export function signTable(
  signer: CharterSigner,
  { file, table }: { readonly file: string; readonly table: Record<string, unknown> },
  version: number,
  known: readonly Charter[],
): SignedCharter {
  const { cluster, genesis, key } = signer;
  return inFile(file, () => {
    const stated = {
      ...(isOperator(signer) ? withInherited(table, signer.inherited) : withSecrets(table, known, key)),
      version,
    };
    const charter = charterFromTable(stated, cluster.name, genesis, key, known[0], dirname(file));
    return signCharter(signer, charter);
  });
}

export function signCharter(signer: CharterSigner, charter: Charter): SignedCharter {
  const { genesis, key, operatorKey } = signer;
  const delegation = isOperator(signer) ? undefined : signer.delegation;
  return openCharter(encodeCharter(charter, genesis, key, delegation), operatorKey, genesis);
}

/** Returns the version of the signed charter in the operator's directory, which a PoP may yet be given; or 0. */
export async function savedVersion(signer: CharterSigner): Promise<number> {
  if (!isOperator(signer)) return 0;
  const saved = await loadCharter(join(signer.directory, CHARTER_FILE), signer).catch(() => undefined);
  return saved?.terms.version ?? 0;
}

/** Keeps the charter in the operator's directory current, for `sign` and for new PoPs. Throws `STORE_IO`. */
export async function saveCharter(signer: CharterSigner, { terms, encoded }: SignedCharter): Promise<void> {
  if (isOperator(signer) && (await savedVersion(signer)) < terms.version)
    await writePrivate(join(signer.directory, CHARTER_FILE), toPem('CHARTER', encoded));
}

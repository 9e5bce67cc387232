import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { rpcClient } from '../admin/rpc/client.ts';
import { charterWithCluster, exists } from '../cluster/files.ts';
import { CLUSTER_FILE, INHERITED_FILE, SOURCE_FILE } from '../cluster/issue.ts';
import { createSuccessor, discardEarlierExport } from '../cluster/recovery.ts';
import { inviteAgain } from '../p2p/joining/succession.ts';
import { saveAddresses } from '../p2p/operator/addresses.ts';

/** Longest wait for the restart, and the interval between questions, ms. */
const RESTART_MS = 120_000;
const POLL_MS = 200;

export interface Founding {
  /** The operator's directory. */
  readonly directory: string;
  readonly dataDir: string;
  /** The address of this machine, if the PoP knows none. */
  readonly address: string | undefined;
  report(line: string): void;
}

/**
 * Founds a cluster with the standalone PoP on this machine, unless the operator's directory has a cluster. Returns
 * whether it has. A run that has failed can be repeated, also after a change of the PoP's configuration.
 */
export async function foundIfAlone({ directory, dataDir, address, report }: Founding): Promise<boolean> {
  const client = rpcClient(dataDir);
  const status = () => client.call('status', {}).catch(() => undefined);
  const pop = await status();
  const isRepeated = await exists(join(directory, CLUSTER_FILE));
  if (isRepeated && !(pop?.cluster === null && (await succeeds(directory, pop.pop)))) return false;
  if (pop?.cluster !== null) {
    const other = pop ? `${pop.name} is a member of ${pop.cluster} already` : `no PoP runs in ${dataDir}`;
    throw new PresageError('CONFIG_INVALID', `${directory} has no cluster, and ${other}`, {
      remedy:
        "Name the operator's directory with --dir. To found a cluster, run this beside your first PoP, with its --data-dir.",
    });
  }
  const { path } = await client.call('export', { address });
  const succeed = async () => {
    if (isRepeated) await discardEarlierExport(path, directory);
    return createSuccessor(path, directory);
  };
  const successor = await succeed().finally(() => rm(path, { force: true }));
  await saveAddresses(
    successor.operator,
    successor.pops.flatMap(({ addresses }) => addresses),
  );
  for (const warning of successor.warnings) report(`warning: ${warning}`);
  for (const { path: token, certificate } of await inviteAgain(successor)) {
    await client.call('join', { token: await readFile(token, 'utf8') });
    const addresses = [...certificate.addressesV4, ...certificate.addressesV6].join(', ') || 'no address';
    report(`Founding a cluster with ${certificate.name} (${addresses}), which restarts once.`);
  }
  const deadline = performance.now() + RESTART_MS;
  while (!(await status())?.cluster) {
    if (performance.now() > deadline)
      throw new PresageError('RPC_UNREACHABLE', `${pop.name} has not restarted`, {
        remedy: 'Start it as before, and repeat this command.',
      });
    await sleep(POLL_MS);
  }
  report(`Your sites are now in ${join(directory, SOURCE_FILE)}. Change them there, with \`presage apply\`.`);
  report(`${directory} controls the cluster. Move it to your own computer, and keep a copy.`);
  return true;
}

/** Whether the cluster in `directory` was made from the export of this standalone PoP. */
async function succeeds(directory: string, pop: string): Promise<boolean> {
  const path = join(directory, INHERITED_FILE);
  return (
    (await exists(path)) &&
    popIdOf(charterWithCluster(await readFile(path, 'utf8'), path).cluster.operatorKey) === pop
  );
}

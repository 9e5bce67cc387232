import type { Command } from 'commander';
import { HISTORY_MAX, mergeHistories } from '../../protocol/admin/operator/history.ts';
import { rpcClient } from '../admin/rpc/client.ts';
import type { Changes } from '../admin/rpc/methods/changes.ts';
import { type CommandIo, jsonText, printable } from '../platform/terminal.ts';
import { type AccessOptions, meansCluster, signerOf } from './apply/access.ts';
import { historiesOf } from './apply/base.ts';
import { connect } from './apply/signer.ts';
import { revisionLines } from './apply/text.ts';
import { withAccess } from './apply.ts';
import { dataDirOf, integer } from './daemon-options.ts';

/** Defines `presage changes`. */
export function changesCommand(command: Command, io: CommandIo): void {
  withAccess(command, io, 'Configuration file of a PoP on this machine')
    .description(
      'List the last versions of the charter, with signer, time and differences. With a key, ask all PoPs; otherwise ' +
        'ask the PoP on this machine. `presage rollback` goes back to a version.',
    )
    .option('--limit <N>', 'Number of versions', integer(1, HISTORY_MAX), 10)
    .action(async (options: AccessOptions & { limit: number; json?: boolean }) => {
      const changes = (await readChanges(options, io)).slice(0, options.limit);
      const text = changes.flatMap(revisionLines).map(printable).join('\n') || 'No version is on record.';
      io.stdout.write(`${options.json ? jsonText({ changes }) : text}\n`);
    });
}

async function readChanges(options: AccessOptions, io: CommandIo): Promise<Changes['changes']> {
  if (!(await meansCluster(options, io)))
    return (await rpcClient(dataDirOf(options, io)).call('changes', {})).changes;
  const link = await connect(await signerOf(options, io), options.via);
  return mergeHistories(await historiesOf(link).finally(() => link.close()));
}

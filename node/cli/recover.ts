import { join } from 'node:path';
import type { Command } from 'commander';
import { SOURCE_FILE } from '../cluster/issue.ts';
import { createSuccessor } from '../cluster/recovery.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { inviteAgain } from '../p2p/joining/succession.ts';
import { table } from '../platform/terminal.ts';
import { several } from './certificate-options.ts';
import type { Common, Print } from './keys-output.ts';

/** Defines `presage keys recover`. */
export function recoverCommand(command: Command, print: Print): void {
  command
    .description(
      'Create a new operator.key in an empty --dir, sign the documents of the old cluster with it, and write charter.toml ' +
        'and a token for each PoP. The PoPs keep their keys, caches and purges, and signed URLs stay valid.',
    )
    .argument('<FILE>', 'File that `presage export` has written on a PoP that you trust')
    .option(
      '--bootstrap <HOST[:PORT]>',
      'PoP that usually runs. May be repeated [as in the file]',
      several(peerAddress),
    )
    .action(async (file: string, options: Common & { bootstrap?: string[] }) => {
      const successor = await createSuccessor(file, options.dir);
      const { operator, warnings } = successor;
      const made = await inviteAgain(successor, options.bootstrap);
      const tokens = made.map(({ certificate: { name, pop }, path }) => ({ name, pop, path }));
      const lines = [
        table(
          ['name', 'peer id', 'token'],
          tokens.map(({ name, pop, path }) => [name, pop, path]),
        ),
        successor.wasStandalone
          ? 'Restart the PoP with the further option `--join TOKEN`.'
          : 'On one PoP after the other, run `presage join - --force < TOKEN`, and restart it.',
        `Your sites are in ${join(options.dir, SOURCE_FILE)}.`,
      ];
      print(options, { genesis: operator.genesis, tokens }, lines.join('\n\n'), warnings);
    });
}

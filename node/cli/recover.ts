import type { Command } from 'commander';
import { BOOTSTRAP_MAX } from '../../protocol/cluster/joining/invitation.ts';
import { draftCertificate, fieldsIn, issuedPops, saveCertificate } from '../cluster/issue.ts';
import { createSuccessor } from '../cluster/recovery.ts';
import { approveInAdvance } from '../p2p/joining/advance-approval.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { table } from '../platform/terminal.ts';
import { several } from './certificate-options.ts';
import type { Common, Print } from './keys-output.ts';

/** Defines `presage keys recover`. */
export function recoverCommand(command: Command, print: Print): void {
  command
    .description(
      'Create a new operator.key in an empty --dir, sign the documents of the old cluster with it, and write a token ' +
        'for each PoP. The PoPs keep their keys, caches and purges, and signed URLs stay valid.',
    )
    .argument('<FILE>', 'File that `presage export` has written on a PoP that you trust')
    .option(
      '--bootstrap <HOST[:PORT]>',
      'PoP that usually runs. May be repeated [as in the file]',
      several(peerAddress),
    )
    .action(async (file: string, options: Common & { bootstrap?: string[] }) => {
      const { operator, pops, warnings } = await createSuccessor(file, options.dir);
      const issued = new Set((await issuedPops(operator)).map(({ certificate }) => certificate.name));
      for (const { certificate } of pops) {
        if (issued.has(certificate.name)) continue;
        const draft = await draftCertificate(operator, certificate.pop, fieldsIn(certificate), {
          now: Date.now(),
        });
        await saveCertificate(operator, draft);
      }
      const { bootstrap = pops.flatMap(({ addresses }) => addresses.slice(-1)).slice(0, BOOTSTRAP_MAX) } =
        options;
      const made = await approveInAdvance(
        operator,
        pops.map(({ certificate: { name } }) => ({ name })),
        bootstrap,
      );
      const tokens = made.tokens.map(({ certificate: { name, pop }, path }) => ({ name, pop, path }));
      const lines = [
        table(
          ['name', 'peer id', 'token'],
          tokens.map(({ name, pop, path }) => [name, pop, path]),
        ),
        'On one PoP after the other, run `presage join - --force < TOKEN` in its directory, and restart it.',
      ];
      print(options, { genesis: operator.genesis, tokens }, lines.join('\n\n'), warnings);
    });
}

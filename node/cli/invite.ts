import type { Command } from 'commander';
import { openOperator } from '../cluster/issue.ts';
import { invite, peerAddress } from '../joining/invitations.ts';
import { type CommandIo, instant, jsonText } from '../platform/terminal.ts';
import { several } from './certificate-options.ts';
import { duration } from './daemon-options.ts';

const VALID_MS = 3_600_000;

/** Defines `presage keys invite`. Standard output has only the token, so that scripts can pass it on. */
export function inviteCommand(command: Command, io: CommandIo): void {
  command
    .option(
      '--bootstrap <HOST[:PORT]>',
      'Running PoP, or first machine of a new cluster. May be repeated [as in earlier tokens or certificates]',
      several(peerAddress),
    )
    .option('--expires <DURATION>', 'Validity of the token [1h]', duration)
    .action(async (options: { dir: string; json?: boolean; bootstrap?: string[]; expires?: number }) => {
      const operator = await openOperator(options.dir);
      const expiry = Date.now() + (options.expires ?? VALID_MS);
      const { token, invitation, path } = await invite(operator, { bootstrap: options.bootstrap, expiry });
      const result = { token, cluster: operator.cluster.name, bootstrap: invitation.bootstrap, expiry, path };
      io.stdout.write(`${options.json ? jsonText(result) : token}\n`);
      if (options.json) return;
      io.stderr.write(
        `Run \`presage join TOKEN\` on one machine before ${instant(expiry)}. It will contact ${result.bootstrap.join(', ')}.\n` +
          `To cancel the token, delete ${path}.\n`,
      );
    });
}

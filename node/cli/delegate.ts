import type { Command } from 'commander';
import { createCharterKey } from '../cluster/charter-keys.ts';
import { type OperatorFiles, openOperator, revocationsOf } from '../cluster/issue.ts';
import { CHARTER_KEY_VARIABLE } from '../config/config.ts';
import { knownAddresses } from '../p2p/operator/addresses.ts';
import { tryLink } from '../p2p/operator/connect.ts';
import { type CommandIo, fields, instant, jsonText, printable } from '../platform/terminal.ts';
import { duration } from './daemon-options.ts';
import { type ViaOptions, withVia } from './via.ts';

const VALID_MS = 365 * 86_400_000;

interface DelegateOptions extends ViaOptions {
  readonly dir: string;
  readonly expires?: number;
  readonly out?: string;
  readonly json?: boolean;
}

/** Defines `presage keys delegate`. */
export function delegateCommand(command: Command, io: CommandIo): void {
  withVia(command)
    .description(
      'Create a key with which `presage apply` can sign charters, and nothing else. Its file is all that another ' +
        'machine or CI needs, including the addresses of the PoPs. `presage keys revoke` ends it early.',
    )
    .argument('<NAME>', 'Name of the key, such as ci')
    .option('--expires <DURATION>', 'Validity of the key [365d]', duration)
    .option('--out <FILE>', 'File for the key [DIR/charter-keys/NAME.key]')
    .action(async (name: string, options: DelegateOptions) => {
      const operator = await openOperator(options.dir);
      const expiry = Math.round(Date.now() + (options.expires ?? VALID_MS));
      const { addresses, pops, warnings } = await findAddresses(operator, options);
      const { revoked } = await revocationsOf(operator);
      const made = await createCharterKey(
        operator,
        { name, expiry },
        {
          path: options.out,
          addresses,
          pops,
          isValid: (earlier) =>
            Date.now() < earlier.expiry && !revoked.some(({ pop }) => pop === earlier.key),
        },
      );
      for (const warning of warnings) io.stderr.write(`warning: ${printable(warning)}\n`);
      const text = fields([
        ['key', made.changed ? made.path : `${made.path}, which exists already`],
        ['expires', instant(made.expiry)],
        ['to use it', `presage apply FILE --key ${made.path}, or put its text into ${CHARTER_KEY_VARIABLE}`],
        ['to revoke it', `presage keys revoke ${made.record}`],
      ]);
      io.stdout.write(`${options.json ? jsonText({ name, ...made, addresses, warnings }) : text}\n`);
    });
}

/** Asks the cluster for the addresses of all its PoPs. If it does not reply, returns the known ones. */
async function findAddresses(operator: OperatorFiles, { via }: ViaOptions) {
  const known = (via ?? (await knownAddresses(operator))).map((address) => address.replace(/\/p2p\/.*/, ''));
  if (known.length === 0)
    return { addresses: [], warnings: ['no address of a PoP is known, so `apply` will need --via'] };
  const { link, failure } = await tryLink(operator, { via });
  await link?.close();
  return {
    addresses: link?.addresses ?? known,
    pops: link?.survey.pops,
    warnings: failure ? [failure.message] : [],
  };
}

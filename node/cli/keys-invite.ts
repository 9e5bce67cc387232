import { type Command, InvalidArgumentError } from 'commander';
import * as v from 'valibot';
import { popName } from '../../protocol/cluster/membership/certificate.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { openOperator, type PopFields, splitAddresses } from '../cluster/issue.ts';
import { approveInAdvance } from '../p2p/joining/advance-approval.ts';
import { invite, peerAddress } from '../p2p/joining/invitations.ts';
import { type CommandIo, instant, jsonText, keepOutputPrivate, table } from '../platform/terminal.ts';
import {
  type CertificateOptions,
  changesOf,
  fieldsOf,
  several,
  withCertificate,
} from './certificate-options.ts';
import { duration } from './daemon-options.ts';
import type { Common } from './keys-output.ts';

const VALID_MS = 3_600_000;

interface InviteOptions extends Common, CertificateOptions {
  readonly bootstrap?: string[];
  readonly expires?: number;
}

/** Defines `presage keys invite`. */
export function keysInviteCommand(command: Command, io: CommandIo): void {
  command
    .description(
      'With names, write a token for each PoP to DIR/tokens/NAME. It is approved in advance, and as secret as the key ' +
        'of the PoP. The first PoPs that you name together found the cluster, and a second run changes nothing. ' +
        'Without names, print a token with which one machine can request `presage keys approve`.',
    )
    .argument(
      '[POP...]',
      'NAME[:REGION][@IP,...], such as fra1:eu@192.0.2.10',
      (text, before: readonly PopFields[] = []) => [...before, parsePop(text)],
    )
    .option(
      '--bootstrap <HOST[:PORT]>',
      'Running PoP, or first machine of a new cluster. May be repeated [as in earlier tokens or certificates]',
      several(peerAddress),
    )
    .option('--expires <DURATION>', 'Validity of a token without a name [1h]', duration);
  withCertificate(command).action((pops: PopFields[], options: InviteOptions) =>
    pops.length > 0 ? inviteByName(pops, options, io) : inviteAny(options, io),
  );
}

export function parsePop(text: string): PopFields {
  const [, name, region, addresses] = /^([^:@]*)(?::([^:@]+))?(?:@(.+))?$/.exec(text) ?? [];
  if (!v.is(popName, name))
    throw new InvalidArgumentError(
      'expected NAME[:REGION][@IP,...], with lower-case letters, digits, dots and hyphens in NAME',
    );
  return { name, ...(region && { region }), ...splitAddresses(addresses?.split(',')) };
}

async function inviteByName(
  pops: readonly PopFields[],
  options: InviteOptions,
  io: CommandIo,
): Promise<void> {
  if (options.expires !== undefined) {
    const remedy = 'Use --days. To end such a token earlier, run `presage keys revoke DIR/NAME.pem`.';
    throw new PresageError(
      'CONFIG_INVALID',
      '--expires: a token for a name lasts as long as its certificate',
      { remedy },
    );
  }
  const wanted = pops.map((pop) => ({ ...fieldsOf(options), ...pop }));
  const made = await approveInAdvance(await openOperator(options.dir), wanted, options.bootstrap);
  const tokens = made.tokens.map((one) => ({
    ...one.certificate,
    path: one.path,
    changed: one.changed,
    changes: changesOf(one),
  }));
  const rows = tokens.map(({ name, region, addressesV4, addressesV6, path, changed, changes }) => [
    name,
    region,
    [...addressesV4, ...addressesV6].join(', '),
    path,
    changed
      ? changes.map(({ field, from, to }) => `${field} ${from} → ${to}`).join('; ') || 'new'
      : 'unchanged',
  ]);
  const text = `${table(['name', 'region', 'addresses', 'token', ''], rows)}\n\nKeep the tokens secret. On each machine, run: presage join - < TOKEN`;
  const result = { ...made, tokens, changed: tokens.some(({ changed }) => changed) };
  io.stdout.write(`${options.json ? jsonText(result) : text}\n`);
}

/** Standard output has only the token, so that scripts can pass it on. */
async function inviteAny(options: InviteOptions, io: CommandIo): Promise<void> {
  if (Object.keys(fieldsOf(options)).some((field) => field !== 'days')) {
    const remedy = 'Name the PoP, or pass these options to `presage join` or `presage keys approve`.';
    throw new PresageError(
      'CONFIG_INVALID',
      'a token without a name has no region, addresses, ports or ceilings',
      { remedy },
    );
  }
  keepOutputPrivate(io);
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
}

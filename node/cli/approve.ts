import type { Command } from 'commander';
import { PresageError } from '../../protocol/core/errors.ts';
import { issuedPops, openOperator, standingCertificate } from '../cluster/issue.ts';
import type { Approval } from '../p2p/joining/approval.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { type CommandIo, jsonText, printable, table } from '../platform/terminal.ts';
import {
  type CertificateOptions,
  changesOf,
  fieldsOf,
  printCertificate,
  several,
  withCertificate,
} from './certificate-options.ts';
import { duration } from './daemon-options.ts';
import { retireDisplaced } from './members.ts';
import { agrees, isAtTerminal } from './questions.ts';

const TIMEOUT_MS = 30_000;

interface ApproveOptions extends CertificateOptions {
  readonly dir: string;
  readonly via?: readonly string[];
  readonly timeout?: number;
  readonly force?: boolean;
  readonly json?: boolean;
}

/** Defines `presage keys approve`. */
export function approveCommand(command: Command, io: CommandIo): void {
  withCertificate(command)
    .description(
      'Answer requests from `presage join`, or list them. Options override what a machine has requested. In a terminal, ' +
        'a name needs confirmation; a peer id does not. The first PoPs that you approve together found the cluster.',
    )
    .argument('[NAME...]', 'Names or peer ids of the machines; none to list the requests')
    .option(
      '--via <HOST[:PORT]>',
      'Address of a bootstrap PoP, such as a tunnel [as in the tokens]',
      several(peerAddress),
    )
    .option('--timeout <DURATION>', 'Maximum wait for the requests [30s]', duration)
    .option('--force', 'Approve even if another PoP has the name, and retire that PoP')
    .action(async (wanted: string[], options: ApproveOptions) => {
      // Imported on demand, because libp2p loads slowly.
      const { Approval } = await import('../p2p/joining/approval.ts');
      const approval = await Approval.open(await openOperator(options.dir), options.via);
      try {
        await (wanted.length === 0 ? list(approval, options, io) : approve(approval, wanted, options, io));
      } finally {
        await approval.close();
      }
    });
}

async function list(approval: Approval, { json }: ApproveOptions, io: CommandIo): Promise<void> {
  const { requests: found, failures } = await approval.list();
  if (found.length === 0 && failures.length > 0) throw new PresageError('JOIN_MISSING', failures.join('\n'));
  const requests = found.map(({ pop, fields }) => ({ pop, ...fields }));
  const rows = requests.map(({ name, region, addresses, pop }) => [name, region, addresses?.join(', '), pop]);
  const text =
    rows.length === 0 ? 'No requests found.' : table(['name', 'region', 'addresses', 'peer id'], rows);
  for (const failure of failures) io.stderr.write(`${printable(failure)}\n`);
  io.stdout.write(`${json ? jsonText({ requests, failures }) : text}\n`);
}

async function approve(
  approval: Approval,
  wanted: readonly string[],
  options: ApproveOptions,
  io: CommandIo,
): Promise<void> {
  const { timeout = TIMEOUT_MS, force = false, json = false } = options;
  const before = force ? new Set<string>() : await approvedBefore(options);
  const requests = await approval.waitFor(
    wanted,
    before,
    timeout,
    (text) => json || io.stderr.write(`${text}\n`),
  );
  const unchanged = wanted.filter(
    (one) => !requests.some(({ pop, fields }) => [pop, fields.name].includes(one)),
  );
  const candidates = await Promise.all(requests.map((one) => approval.draft(one, fieldsOf(options), force)));
  const asks = isAtTerminal(io) && requests.some(({ pop }) => !wanted.includes(pop));
  const shown = `${candidates.map(printCertificate).join('\n\n')}\n\n`;
  if (asks && !(await agrees(`${shown}Did \`presage join\` print the same peer id on each machine?`, io)))
    throw new PresageError('CANCELLED', 'nothing was approved');
  const { founded } = await approval.grant(candidates);
  const approved = candidates.map((one) => ({ ...one.certificate, changes: changesOf(one) }));
  const names = approved.map(({ name }) => name).join(', ');
  const text = `${asks ? '' : shown}Approved ${names}${founded ? ', and signed the list of founders' : ''}.`;
  const displaced = founded ? [] : candidates.flatMap((one) => one.displaced ?? []);
  const reform = await retireDisplaced(await openOperator(options.dir), displaced, [], options);
  for (const warning of reform?.warnings ?? []) io.stderr.write(`warning: ${printable(warning)}\n`);
  const changed = approved.length > 0;
  const lines = [
    changed && text,
    unchanged.length > 0 && `Already approved: ${unchanged.join(', ')}.`,
    reform?.text,
  ];
  const result = { approved, unchanged, founded, changed, ...reform?.result };
  io.stdout.write(`${json ? jsonText(result) : lines.filter(Boolean).join('\n')}\n`);
}

/** Returns the names and peer ids of the PoPs whose certificates are as the options demand. */
async function approvedBefore(options: ApproveOptions): Promise<Set<string>> {
  const operator = await openOperator(options.dir);
  const approved = new Set<string>();
  for (const { certificate } of await issuedPops(operator)) {
    const { name, pop } = certificate;
    if (await standingCertificate(operator, { name, ...fieldsOf(options) }, Date.now()))
      approved.add(name).add(pop);
  }
  return approved;
}

/** Throws `CANCELLED` unless the answer is yes. */

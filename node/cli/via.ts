import type { Command } from 'commander';
import type { OperatorCall } from '../../protocol/admin/operator/calls.ts';
import { coded } from '../../protocol/core/errors.ts';
import type { OperatorFiles } from '../cluster/issue.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { knownAddresses } from '../p2p/operator/addresses.ts';
import { several } from './certificate-options.ts';

export interface ViaOptions {
  readonly via?: readonly string[];
}

/** Adds the option of commands that connect to a running cluster. */
export const withVia = (command: Command): Command =>
  command.option(
    '--via <HOST[:PORT]>',
    'Address of a running PoP for its peers. May be repeated [as at the last connection, or in the tokens]',
    several(peerAddress),
  );

export interface DocumentDelivery {
  /** Names of the PoPs that have the document. */
  readonly delivered: readonly string[];
  /** A line for the operator. */
  readonly text: string;
  readonly warnings: readonly string[];
}

/** Sends a signed document to all PoPs. Never throws, because signing must also work without a network. */
export async function deliver<Request>(
  operator: OperatorFiles,
  call: OperatorCall<Request>,
  request: Request,
  { via }: ViaOptions,
): Promise<DocumentDelivery> {
  const byHand = 'Name a running PoP with --via, or copy the file to one and send it SIGHUP.';
  const undelivered = { delivered: [], text: `Not delivered. ${byHand}` };
  try {
    if (!via && (await knownAddresses(operator)).length === 0) return { ...undelivered, warnings: [] };
    // Imported on demand, because libp2p loads slowly.
    const { ClusterLink } = await import('../p2p/operator/link.ts');
    const link = await ClusterLink.open(operator, { via, guess: false });
    const answers = await link.callAll(call, request).finally(() => link.close());
    const delivered = answers.flatMap(({ pop, error }) => (error ? [] : [pop.name]));
    const warnings = answers.flatMap(({ pop, error }) =>
      error ? [`not delivered to ${pop.name}: ${error.message}`] : [],
    );
    if (delivered.length === 0) return { ...undelivered, warnings };
    return { delivered, text: `Delivered to ${delivered.join(', ')}.`, warnings };
  } catch (error) {
    return { ...undelivered, warnings: [coded(error).message] };
  }
}

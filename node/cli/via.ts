import type { Command } from 'commander';
import { peerAddress } from '../p2p/joining/invitations.ts';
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

import type { Command } from 'commander';
import { unitWarning } from '../config/units.ts';

/** Their options are keys of the configuration, which has its own warnings. */
const CONFIGURED = new Set(['start', 'config', 'doctor']);

/** Yields a warning for each option whose unit means something else than people expect, as in `--keep 1M`. */
export function* optionWarnings(command: Command, args: readonly string[]): Iterable<string> {
  // `preload` has a subcommand `start` too.
  if (CONFIGURED.has(command.name()) && !command.parent?.parent) return;
  const words = args.flatMap((word) => /^(--[\w-]+)=(.*)/.exec(word)?.slice(1) ?? word);
  for (const { long = '', flags } of command.options) {
    const at = words.lastIndexOf(long);
    const warning = at >= 0 && /DURATION|TIME|RATE|SIZE/.test(flags) && unitWarning(words[at + 1]);
    if (warning) yield `${long} ${warning}`;
  }
}

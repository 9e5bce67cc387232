import { type Command, InvalidArgumentError } from 'commander';
import { ambiguityOf, isAmount } from '../config/ambiguous.ts';

/** Makes an amount with two readings, as in `--keep 1M`, a usage error of a command and all its subcommands. */
export function refuseAmbiguousOptions(command: Command): void {
  for (const option of command.options) {
    const { flags, parseArg } = option;
    if (!isAmount(/<.*>/.exec(flags)?.[0] ?? '')) continue;
    option.argParser((text: string, previous: unknown) => {
      const ambiguity = ambiguityOf(text);
      if (ambiguity) throw new InvalidArgumentError(ambiguity);
      return parseArg ? parseArg(text, previous) : text;
    });
  }
  command.commands.forEach(refuseAmbiguousOptions);
}

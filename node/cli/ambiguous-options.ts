import { type Command, InvalidArgumentError } from 'commander';
import { ambiguityOf, isAmount } from '../config/ambiguous.ts';

/**
 * Makes options with two readings a usage error of a command and all its subcommands: an amount such as `--keep 1M`, and two
 * values of an option that takes one. Commander would drop the first.
 */
export function refuseAmbiguousOptions(command: Command): void {
  for (const option of command.options) {
    const { flags, parseArg } = option;
    const placeholder = /<.*>/.exec(flags)?.[0];
    if (!placeholder || option.variadic) continue;
    let first: string | undefined;
    option.argParser((text: string, previous: unknown) => {
      const ambiguity = isAmount(placeholder) && ambiguityOf(text);
      if (ambiguity) throw new InvalidArgumentError(ambiguity);
      const value = parseArg ? parseArg(text, previous) : text;
      first ??= text;
      if (text !== first && !Array.isArray(value))
        throw new InvalidArgumentError(
          `It takes one value, and already has '${first}'. Remove one, or run the command for each.`,
        );
      return value;
    });
  }
  command.commands.forEach(refuseAmbiguousOptions);
}

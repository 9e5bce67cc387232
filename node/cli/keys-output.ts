/** The options of all subcommands of `keys`. */
export interface Common {
  readonly dir: string;
  readonly json?: boolean;
  readonly force?: boolean;
}

/** Prints a result as JSON, or `text`. `warnings` go to standard error, and into the JSON. */
export type Print = (options: Common, result: object, text: string, warnings?: readonly string[]) => void;

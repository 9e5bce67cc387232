/** The variables in the values of headers. They have the names that nginx gives them. */
export const VARIABLES = {
  requestHeaders: /\$(remote_addr|host|scheme)\b/g,
  responseHeaders: /\$(remote_addr|upstream_cache_status|hostname)\b/g,
} as const;

type Changes = Readonly<Record<string, string | false>>;

/** Whether the value of a header depends on the client. */
export const hasAddress = (value: string | false | undefined): boolean =>
  typeof value === 'string' && value.includes('$remote_addr');

/** Fills in the variables. A header is removed if one of its variables has no value. */
export function withVariables(
  changes: Changes,
  setting: keyof typeof VARIABLES,
  read: (name: string) => string | undefined,
): Changes {
  let filled = changes;
  for (const header in changes) {
    const value = changes[header];
    if (typeof value !== 'string' || !value.includes('$')) continue;
    let isComplete = true;
    const text = value.replace(VARIABLES[setting], (_, name: string) => {
      const part = read(name) ?? '';
      isComplete &&= part !== '';
      return part;
    });
    filled = { ...filled, [header]: isComplete && text };
  }
  return filled;
}

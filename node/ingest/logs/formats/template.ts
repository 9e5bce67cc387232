import { PresageError } from '../../../../protocol/core/errors.ts';
import { unescaped, unescapedIndex } from './combined.ts';
import type { Parse } from './entry.ts';
import { entryOfRow, knownName, missingField } from './named-fields.ts';

const VARIABLE = /\$(\w+|\{\w+\})/;
const DIRECTIVE = /^\s*log_format\s+\S+\s+(?:escape=\w+\s+)?(.*)$/s;
/** A comment, or a word of nginx's configuration: in either quotes, or bare. */
const WORD = /#.*|'((?:[^'\\]|\\.)*)'|"((?:[^"\\]|\\.)*)"|([^\s;]+)/g;

/** A value ends at the next text of the format. These may contain that text, or be followed by another variable. */
const SHAPES: readonly (readonly [name: RegExp, value: RegExp])[] = [
  [/^time_local$/, /[\w/:]+ [+-]\d{4}/y],
  [/^time_iso8601$/, /[\dT:-]{19}[+-]\d\d:\d\d/y],
  [/^request$/, /[A-Z]+ \S+ HTTP\/[\d.]+/y],
  [/forwarded_for$|^upstream_(?:addr|status|\w+_time|\w+_length)$/, /[\w.:[\]-]+(?:(?:, | : )[\w.:[\]-]+)+/y],
  [/^(?:http_host|host|server_name)$/, /[\w.:-]+(?=\/)/y],
  [/^remote_addr$/, /[\da-f.:]+(?=:\d+(?![\da-f.:]))/y],
  [/^(?:request_time|status|\w*bytes_sent)$/, /\d+(?:\.\d+)?/y],
  [/_content_range$/, /bytes \d+-\d+\/[\d*]+/y],
  [/^uri$/, /[^?"\s|]*/y],
  [/^is_args$/, /\??/y],
];

interface Variable {
  readonly name: string;
  readonly shape: RegExp | undefined;
  /** The text up to the next variable. */
  readonly after: string;
}

/**
 * Returns the parser for a `log_format` of nginx: its string, or the whole directive. It never backtracks, so no line
 * makes it slow. Throws `CONFIG_INVALID`.
 */
export function templateParser(format: string): Parse {
  const [before = '', ...parts] = stringOf(format).split(VARIABLE);
  const variables = Array.from({ length: parts.length / 2 }, (_, index): Variable => {
    const name = (parts[2 * index] ?? '').replace(/[{}]/g, '');
    return {
      name,
      shape: SHAPES.find(([names]) => names.test(name))?.[1],
      after: parts[2 * index + 1] ?? '',
    };
  });
  const missing = missingField(variables.map(({ name }) => knownName(name)));
  if (missing)
    throw new PresageError(
      'CONFIG_INVALID',
      `the format has no ${missing}; it needs variables such as $time_local, $remote_addr and $request`,
    );
  const joined = variables.slice(0, -1).find(({ shape, after }) => !shape && after === '');
  if (joined)
    throw new PresageError('CONFIG_INVALID', `nothing in the format marks the end of $${joined.name}`);
  const hasDashes = !/\sescape=(?:json|none)\s/.test(format);
  return (line, defaultHost) => {
    if (!line.startsWith(before)) return `it does not start with ${before}`;
    const row: Record<string, string> = {};
    let at = before.length;
    for (const variable of variables) {
      const end = endOf(variable, line, at);
      if (end < 0) return `no ${JSON.stringify(variable.after)} after $${variable.name}`;
      row[variable.name] = unescaped(line.slice(at, end));
      at = end + variable.after.length;
    }
    // In `$uri$is_args$args`, the dash for an absent query follows the path directly.
    if ((row.args ?? row.query_string) === '' && hasDashes) row.uri = row.uri?.replace(/-$/, '') ?? '';
    return entryOfRow(row, defaultHost);
  };
}

function stringOf(format: string): string {
  const strings = DIRECTIVE.exec(format)?.[1]?.matchAll(WORD);
  const joined = strings
    ? Array.from(strings, ([, single, double, bare]) => single ?? double ?? bare).join('')
    : format;
  return joined.replace(/\\([t"'\\])/g, (_, letter: string) => (letter === 't' ? '\t' : letter));
}

function endOf({ shape, after }: Variable, line: string, at: number): number {
  if (shape) shape.lastIndex = at;
  if (shape?.test(line) && line.startsWith(after, shape.lastIndex)) return shape.lastIndex;
  return after === '' ? line.length : unescapedIndex(line, after, at);
}

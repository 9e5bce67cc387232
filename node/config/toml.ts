import { parse, TomlError } from 'smol-toml';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { unitWarning } from './units.ts';
import { readWritten } from './written-text.ts';

/** Maximum size of a configuration file or a charter in TOML. */
export const TOML_BYTES_MAX = 16 << 20;
/** Maximum number of warnings about units in one file. */
const WARNINGS_MAX = 10;
/** Tables whose values are no settings of Presage. */
const FOREIGN = /^(?:requestHeaders|responseHeaders)$/;

export interface TomlFile {
  readonly text: string;
  readonly table: Record<string, unknown>;
  /** About its units. */
  readonly warnings: readonly string[];
}

/** Reads a file that the operator has written. Throws `CONFIG_INVALID`, or `code` if it is not TOML. */
export function readToml(
  file: string,
  code: 'CONFIG_INVALID' | 'CHARTER_INVALID' = 'CONFIG_INVALID',
): TomlFile {
  let text: string;
  try {
    text = readWritten(file, TOML_BYTES_MAX);
  } catch (error) {
    throw new PresageError('CONFIG_INVALID', `cannot read ${coded(error).message}`, { file }, error);
  }
  try {
    const table = parse(text);
    const all = [...new Set(unitWarnings(table, ''))];
    const more = all.length > WARNINGS_MAX ? [`${all.length - WARNINGS_MAX} more such warnings`] : [];
    const units = [...all.slice(0, WARNINGS_MAX), ...more].map((one) => `${file}: ${one}`);
    return { text, table, warnings: units };
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    const { message, line } = error;
    const hint = hintFor(text.split('\n')[line - 1] ?? '');
    // The message quotes the lines around the fault.
    const shown = message.trimEnd().replace(/(\bsecret\s*=).*/g, '$1 …');
    throw new PresageError(code, `${file} is not TOML: ${shown}${hint}`, { file, line });
  }
}

/** Names what a word processor or a web page has done to a line. */
function hintFor(line: string): string {
  if (/[“”„‘’]/.test(line)) return '\nThe line has curly quotes. TOML needs straight ones.';
  if (/[^\S \t\r]|\p{Cf}/u.test(line)) return '\nThe line has an invisible character. Type it again.';
  if (/^\s*\[\[sites\.rules\]\]/.test(line)) return '\nAfter `rules = [ … ]`, write [[sites.moreRules]].';
  return '';
}

function* unitWarnings(value: unknown, key: string): Iterable<string> {
  if (Array.isArray(value)) for (const entry of value) yield* unitWarnings(entry, key);
  else if (typeof value === 'object' && value !== null) {
    for (const [name, entry] of Object.entries(value))
      if (!FOREIGN.test(name)) yield* unitWarnings(entry, key ? `${key}.${name}` : name);
  } else {
    const warning = unitWarning(value);
    if (warning) yield `${key} = ${warning}`;
  }
}

import { parse, TomlError } from 'smol-toml';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { ambiguityOf, GROUPED } from './ambiguous.ts';
import { readWritten } from './written-text.ts';

/** Maximum size of a configuration file or a charter in TOML. */
export const TOML_BYTES_MAX = 16 << 20;
/** Keys and tables whose values are no amounts, although they may look like one: a name may be "3M", and a latitude 50.110. */
const NO_AMOUNTS =
  /^(?:accessKeys|allow|body|cookies?|dataDir|defaultRegion|errorPages|headers?|id|key|name|normalise|originAuth|path|position|query|regions?|requestHeaders|responseHeaders|secret)$/;
/** Such a number without quotes. The same digits in a text or a comment match too. */
const BARE = new RegExp(`(?<=[=,[\\s][+-]?)${GROUPED.source}(?=[\\s,\\]}#]|$)`, 'g');

export interface TomlFile {
  readonly text: string;
  readonly table: Record<string, unknown>;
}

/** Reads a file that the operator has written. Throws `CONFIG_INVALID`, or `code` if it is not TOML or has an ambiguous amount. */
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
    const [ambiguous] = ambiguities(table, bareNumbersOf(text), '');
    if (ambiguous) throw new PresageError(code, `${file}: ${ambiguous}`, { file });
    return { text, table };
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

/** Returns a document in which each number that matches `BARE` has become a text, because parsing 1.000 gives only 1. */
function bareNumbersOf(text: string): unknown {
  const numbers: string[] = [];
  // A number stays valid both as a value and inside a text, which quotes would not.
  const marked = text.replace(BARE, (number) => `${numbers.push(number)}e300`);
  const restore = (value: unknown): unknown => {
    if (typeof value === 'number') return numbers[Math.round(Math.abs(value) / 1e300) - 1];
    if (typeof value !== 'object' || value === null) return undefined;
    return Object.fromEntries(Object.entries(value).map(([name, entry]) => [name, restore(entry)]));
  };
  return numbers.length > 0 ? restore(parse(marked)) : undefined;
}

/** Describes each ambiguous amount below a key. `bare` is the same part of `bareNumbersOf`. */
function* ambiguities(value: unknown, bare: unknown, key: string): Iterable<string> {
  if (typeof value === 'object' && value !== null) {
    for (const [name, entry] of Object.entries(value)) {
      const path = Array.isArray(value) ? key : key ? `${key}.${name}` : name;
      if (!NO_AMOUNTS.test(name)) yield* ambiguities(entry, (bare as Record<string, unknown>)?.[name], path);
    }
    return;
  }
  const isQuoted = typeof value === 'string';
  const written = isQuoted ? value : bare;
  const ambiguity = typeof written === 'string' && ambiguityOf(written);
  if (ambiguity)
    yield isQuoted
      ? `${key} = "${written}": ${ambiguity}`
      : `${key} = ${written}: ${ambiguity.replaceAll('"', '')}`;
}

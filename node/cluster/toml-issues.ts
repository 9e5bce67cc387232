import * as v from 'valibot';
import { coded, codeOf, PresageError } from '../../protocol/core/errors.ts';
import { nearest } from '../config/spelling.ts';

/** Maximum length of a value in a message, characters. */
const SHOWN_MAX = 120;
/** Keys whose values must not appear in a terminal or log. */
const SECRET = /^(?:secret|accessKeys)$/;

const EXPECTED: Readonly<Record<string, string>> = {
  string: 'text in quotes',
  number: 'a number',
  safe_integer: 'a whole number',
  integer: 'a whole number',
  boolean: 'true or false',
  array: 'a list in brackets',
  strict_object: 'a table',
  record: 'a table',
};

/** What a member of these lists is called, and the key that names it. */
const MEMBERS: Readonly<Record<string, readonly [noun: string, key: string]>> = {
  sites: ['site', 'id'],
  rules: ['rule', 'name'],
};

type Issue = v.BaseIssue<unknown>;
type Table = Readonly<Record<string, unknown>>;

/** The parts of a schema that lead to the keys of a table. */
interface Node {
  readonly entries?: Readonly<Record<string, Node>>;
  readonly wrapped?: Node;
  readonly item?: Node;
  readonly value?: Node;
  /** Chooses the schema by the written value. */
  getter?(value: unknown): Node;
}

/** Returns the schema that has read a written value. */
function readerOf(node: Node | undefined, value: unknown): Node | undefined {
  const inner = node?.wrapped ?? node?.getter?.(value);
  return inner ? readerOf(inner, value) : node;
}

/**
 * Checks a parsed TOML table. Throws `CHARTER_INVALID` with the site and rule, the key and its value, as in
 * `site blog, rule admin: lifetime = "soon": expected a duration`. `where` is the start of that place.
 */
export function readTable<S extends v.GenericSchema>(schema: S, raw: unknown, where = ''): v.InferOutput<S> {
  const result = v.safeParse(schema, raw, { abortPipeEarly: true });
  if (result.success) return result.output;
  // A misspelled key is also a missing one.
  const issue = result.issues.find(isUnknownKey) ?? result.issues[0];
  const place = where === '' ? [] : [where];
  let keys: string[] = [];
  let value = raw;
  let node = schema as Node | undefined;
  let known: string[] = [];
  for (const { key } of issue.path ?? []) {
    const table = readerOf(node, value);
    // The issue has converted values, but the operator knows the written ones.
    value = (value as Table | undefined)?.[key as string];
    known = Object.keys(table?.entries ?? {});
    node = table?.entries?.[key as string] ?? table?.item ?? table?.value;
    const member = typeof key === 'number' && MEMBERS[keys.join('.')];
    if (member) {
      const name = (value as Table | undefined)?.[member[1]];
      place.push(`${member[0]} ${typeof name === 'string' ? shownName(name) : key + 1}`);
      keys = [];
    } else if (typeof key !== 'number') keys.push(shownName(String(key)));
  }
  throw invalid(place.join(', '), problemOf(issue, keys, value, known));
}

/** Returns the error for a problem at a place such as `site blog`, which may be empty. */
export const invalid = (where: string, problem: string): PresageError =>
  new PresageError('CHARTER_INVALID', where === '' ? problem : `${where}: ${problem}`);

/** Calls `read`, and adds the name of the file to its `CHARTER_INVALID`. */
export function inFile<T>(file: string | undefined, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (file === undefined || codeOf(error) !== 'CHARTER_INVALID') throw error;
    const { message, data } = coded(error);
    throw new PresageError('CHARTER_INVALID', `${file}: ${message}`, { ...data, file }, error);
  }
}

const isUnknownKey = (issue: Issue): boolean => issue.type === 'strict_object' && issue.expected === 'never';

function problemOf(issue: Issue, keys: readonly string[], value: unknown, known: readonly string[]): string {
  const key = keys.join('.');
  if (isUnknownKey(issue)) {
    const guess = nearest(keys.at(-1) ?? '', known);
    return `${key} is not a key; ${guess === undefined ? `the keys are ${known.join(', ')}` : `did you mean ${guess}?`}`;
  }
  if (value === undefined && key !== '') return `${key} is missing`;
  const why = issue.message.startsWith('Invalid ') ? `expected ${expectationOf(issue)}` : issue.message;
  if (key === '') return why;
  return keys.some((part) => SECRET.test(part)) ? `${key}: ${why}` : `${key} = ${shown(value)}: ${why}`;
}

function expectationOf({ type, expected, requirement }: Issue): string {
  if (type === 'min_value') return `at least ${requirement}`;
  if (type === 'max_value') return `at most ${requirement}`;
  return (
    EXPECTED[type] ??
    String(expected)
      .replace(/^\((.*)\)$/, '$1')
      .replaceAll(' | ', ' or ')
  );
}

export const shownName = (name: string): string => (/^[\w./-]{1,64}$/.test(name) ? name : shown(name));

function shown(value: unknown): string {
  const text = inlineToml(value);
  return text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}…` : text;
}

/** Formats a value as TOML on one line. */
export function inlineToml(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(inlineToml).join(', ')}]`;
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value !== 'object' || value === null || value instanceof Date) return String(value);
  const entries = Object.entries(value).map(
    ([key, entry]) => `${/^[\w-]+$/.test(key) ? key : JSON.stringify(key)} = ${inlineToml(entry)}`,
  );
  return entries.length === 0 ? '{}' : `{ ${entries.join(', ')} }`;
}

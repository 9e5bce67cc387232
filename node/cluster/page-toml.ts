import { resolve } from 'node:path';
import * as v from 'valibot';
import { PAGE_MAX } from '../../protocol/cluster/charter/rule-settings.ts';
import { readWritten } from '../config/written-text.ts';
import { invalid } from './toml-issues.ts';

type Table = Readonly<Record<string, unknown>>;

const FILE = v.strictObject({ file: v.string() });
const isTable = (value: unknown): value is Table =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Replaces each `{ file = … }` in `body` and `errorPages` of a site and its rules with the text. Throws `CHARTER_INVALID`. */
export function withPages(table: Table, directory: string, where: string): Table {
  const textOf = (key: string, value: unknown): unknown => {
    if (!v.is(FILE, value)) return value;
    try {
      return readWritten(resolve(directory, value.file), PAGE_MAX);
    } catch (error) {
      const problem = `expected a text file of at most ${PAGE_MAX / 1024} KiB (${(error as Error).message})`;
      throw invalid(where, `${key}.file = ${JSON.stringify(value.file)}: ${problem}`);
    }
  };
  const { body, errorPages, rules } = table;
  const pages =
    isTable(errorPages) &&
    Object.entries(errorPages).map(([status, page]) => [status, textOf(`errorPages.${status}`, page)]);
  return {
    ...table,
    ...(body !== undefined && { body: textOf('body', body) }),
    ...(pages && { errorPages: Object.fromEntries(pages) }),
    ...(Array.isArray(rules) && {
      rules: rules.map((rule) => (isTable(rule) ? withPages(rule, directory, where) : rule)),
    }),
  };
}

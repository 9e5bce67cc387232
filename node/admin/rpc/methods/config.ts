import * as v from 'valibot';
import type { Explained } from '../../../config/config.ts';
import { table } from '../../../platform/terminal.ts';
import { choice, list, nullable, text } from '../results/fields.ts';
import { method } from './method.ts';

/** `presage config` prints the configuration without this call, unless it is given `--running`. */
export const config = method({
  summary: 'Return the configuration of the running daemon',
  rights: 'operator',
  params: v.strictObject({}),
  result: v.object({
    file: nullable(text('Configuration file')),
    values: list(
      v.object({
        key: text('Configuration key'),
        value: nullable(text('Value; null if not set')),
        source: choice(['flag', 'variable', 'file', 'default', 'unset'], 'Kind of source'),
        from: text('Flag, environment variable or file that set it'),
        doc: text('Description of the key'),
      }),
      'All keys',
    ),
  }),

  run: (_params, { explained }: { readonly explained: Explained }) => ({
    file: explained.file ?? null,
    values: [...explained.entries],
  }),

  print({ file, values }) {
    const rows = values.map(({ key, value, source, from }) => [
      key,
      value,
      source === 'default' || source === 'unset' ? source : `${source} ${from}`,
    ]);
    const shown = table(['key', 'value', 'source'], rows);
    return file === null ? shown : `${shown}\nfile: ${file}`;
  },
});

import * as v from 'valibot';
import type { HistoryReport } from '../../../../protocol/admin/operator/history.ts';
import { HISTORY_MAX } from '../../../../protocol/admin/operator/history.ts';
import { count, integer, list, nullable, text } from '../results/fields.ts';
import { method } from './method.ts';

export const differences = list(
  v.object({
    where: text('Site and rule; empty for other keys'),
    key: text('Key; empty if the whole site or rule is new or removed'),
    from: nullable(text('Value before')),
    to: nullable(text('New value')),
  }),
  'What differs',
);

const result = v.object({
  changes: list(
    v.object({
      version: count('Version of the charter. A standalone PoP counts the versions of its file'),
      hash: text('SHA-256 of the charter or file'),
      previous: nullable(count('Version with which it is compared; null for the first on record')),
      at: count('When it took effect at this PoP, Unix ms'),
      signer: text('`operator.key`, the name of a charter key, or `configuration file`'),
      key: nullable(text('Id of the charter key')),
      differences,
      omitted: count('Number of further differences'),
    }),
    'The newest first',
  ),
});
export type Changes = v.InferOutput<typeof result>;

export const changes = method({
  summary: 'List the last charters, with signers and differences',
  rights: 'operator',
  params: v.strictObject({ limit: v.optional(integer(1, HISTORY_MAX, 'Number of versions'), HISTORY_MAX) }),
  result,
  run: async ({ limit }, daemon: { readonly charterHistory: { report(): Promise<HistoryReport> } }) => ({
    changes: (await daemon.charterHistory.report()).revisions.slice(0, limit),
  }),
});

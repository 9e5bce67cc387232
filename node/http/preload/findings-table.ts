import * as v from 'valibot';
import type { PreloadFinding } from '../../../actors/services/preload/tables.ts';
import { orUndefined, record } from '../../../protocol/core/wire/fields.ts';
import { failureRow } from '../../../protocol/replication/preload/messages.ts';
import { fieldsTable } from '../../storage/record-table.ts';

/** The findings of each page of a preload. */
export const FINDINGS = fieldsTable<PreloadFinding[]>(
  'releaseFindings',
  v.array(
    record({
      kept: v.array(v.strictTuple([v.string(), v.number()])),
      held: orUndefined(v.strictObject({ sha256: v.string(), size: v.number(), contents: v.string() })),
      failure: orUndefined(failureRow),
    }),
  ),
);

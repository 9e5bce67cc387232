import * as v from 'valibot';
import type { PreloadFinding } from '../../../actors/services/preload/tables.ts';
import { failureRow, packFailure } from '../../../protocol/replication/preload/messages.ts';
import { recordTable } from '../../storage/record-table.ts';

/** The findings of each page of a preload. */
export const FINDINGS = recordTable(
  'releaseFindings',
  v.array(
    v.pipe(
      v.strictTuple([
        v.array(v.strictTuple([v.string(), v.number()])),
        v.nullable(v.strictObject({ sha256: v.string(), size: v.number(), contents: v.string() })),
        v.nullable(failureRow),
      ]),
      v.transform(
        ([kept, held, failure]): PreloadFinding => ({
          kept,
          held: held ?? undefined,
          failure: failure ?? undefined,
        }),
      ),
    ),
  ),
  (findings) =>
    findings.map(({ kept, held, failure }) => [kept, held ?? null, failure ? packFailure(failure) : null]),
);

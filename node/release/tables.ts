import * as v from 'valibot';
import type { VariantId } from '../../protocol/catalogue/versions.ts';
import type { Database, Table } from '../../protocol/ports/database.ts';
import { failureRow, PAGE, packFailure, RELEASE } from '../../protocol/release/messages.ts';
import type { Failure } from '../../protocol/release/progress.ts';
import { type ListedFile, nameOf, type Release } from '../../protocol/release/release.ts';
import { recordTable } from '../storage/record-table.ts';

/** What the last check of a file has found. */
export interface Finding {
  /** The replicas that are kept for it, with their sizes. */
  readonly kept: readonly (readonly [VariantId, number])[];
  /** Set if the file is held. While the replicas have the same `contents`, it is not hashed again. */
  readonly held: { readonly sha256: string; readonly size: number; readonly contents: string } | undefined;
  readonly failure: Failure | undefined;
}

const FINDINGS = recordTable(
  'releaseFindings',
  v.array(
    v.pipe(
      v.strictTuple([
        v.array(v.strictTuple([v.string(), v.number()])),
        v.nullable(v.strictObject({ sha256: v.string(), size: v.number(), contents: v.string() })),
        v.nullable(failureRow),
      ]),
      v.transform(
        ([kept, held, failure]): Finding => ({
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

/** Releases on disk. Their lists and findings are stored by page, so that no list has to fit into memory. */
export class ReleaseTables {
  readonly releases: Table<Release>;
  readonly pages: Table<readonly ListedFile[]>;
  readonly findings: Table<Finding[]>;

  constructor(database: Database) {
    this.releases = database.table({ ...RELEASE, name: 'releases' });
    this.pages = database.table({ ...PAGE, name: 'releasePages' });
    this.findings = database.table(FINDINGS);
  }

  /** Deletes the list and the findings of a release. */
  async clear(release: Pick<Release, 'id' | 'site'>): Promise<void> {
    for (const table of [this.findings, this.pages])
      for await (const [key] of table.entries(pagesOf(release))) await table.del(key);
  }
}

type Named = Pick<Release, 'id' | 'site'>;

export const pageKey = (release: Named, page: number): string =>
  `${nameOf(release)}/${String(page).padStart(6, '0')}`;

/** Returns the range of the keys of all pages. */
export const pagesOf = (release: Named) => ({ gte: `${nameOf(release)}/`, lt: `${nameOf(release)}/:` });

export const pageOfKey = (key: string): number => Number(key.slice(key.lastIndexOf('/') + 1));

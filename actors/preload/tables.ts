import type { Database, Table, TableSpec } from '../../protocol/core/ports/database.ts';
import type { VariantId } from '../../protocol/replication/catalogue/versions.ts';
import { PAGE, RELEASE } from '../../protocol/replication/preload/messages.ts';
import { type ListedFile, nameOf, type Release } from '../../protocol/replication/preload/preload.ts';
import type { Failure } from '../../protocol/replication/preload/progress.ts';

/** What the last check of a file has found. */
export interface Finding {
  /** The replicas that are kept for it, with their sizes. */
  readonly kept: readonly (readonly [VariantId, number])[];
  /** Set if the file is held. While the replicas have the same `contents`, it is not hashed again. */
  readonly held: { readonly sha256: string; readonly size: number; readonly contents: string } | undefined;
  readonly failure: Failure | undefined;
}

/** Releases on disk. Their lists and findings are stored by page, so that no list has to fit into memory. */
export class ReleaseTables {
  readonly releases: Table<Release>;
  readonly pages: Table<readonly ListedFile[]>;
  readonly findings: Table<Finding[]>;

  constructor(database: Database, findings: TableSpec<Finding[]>) {
    this.releases = database.table({ ...RELEASE, name: 'releases' });
    this.pages = database.table({ ...PAGE, name: 'releasePages' });
    this.findings = database.table(findings);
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

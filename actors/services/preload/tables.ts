import type { Database, Table, TableSpec } from '../../../protocol/core/ports/database.ts';
import type { VariantId } from '../../../protocol/replication/catalogue/versions.ts';
import { PAGE, PRELOAD } from '../../../protocol/replication/preload/messages.ts';
import { type ListedFile, nameOf, type Preload } from '../../../protocol/replication/preload/preload.ts';
import type { PreloadFailure } from '../../../protocol/replication/preload/progress.ts';

/** The result of the last check of a file. */
export interface PreloadFinding {
  /** The replicas that are kept for it, with their sizes. */
  readonly kept: readonly (readonly [VariantId, number])[];
  /** Set if the file is held. While the replicas have the same `contents`, it is not hashed again. */
  readonly held: { readonly sha256: string; readonly size: number; readonly contents: string } | undefined;
  readonly failure: PreloadFailure | undefined;
}

/** Preloads on disk. Their lists and findings are stored by page, so that no list has to fit into memory. */
export class PreloadTables {
  readonly preloads: Table<Preload>;
  readonly pages: Table<readonly ListedFile[]>;
  readonly findings: Table<PreloadFinding[]>;

  constructor(database: Database, findings: TableSpec<PreloadFinding[]>) {
    this.preloads = database.table({ ...PRELOAD, name: 'releases' });
    this.pages = database.table({ ...PAGE, name: 'releasePages' });
    this.findings = database.table(findings);
  }

  /** Deletes the list and the findings of a preload. */
  async clear(preload: Pick<Preload, 'id' | 'site'>): Promise<void> {
    for (const table of [this.findings, this.pages])
      for await (const [key] of table.entries(pagesOf(preload))) await table.del(key);
  }
}

type Named = Pick<Preload, 'id' | 'site'>;

export const pageKey = (preload: Named, page: number): string =>
  `${nameOf(preload)}/${String(page).padStart(6, '0')}`;

/** Returns the range of the keys of all pages. */
export const pagesOf = (preload: Named) => ({ gte: `${nameOf(preload)}/`, lt: `${nameOf(preload)}/:` });

export const pageOfKey = (key: string): number => Number(key.slice(key.lastIndexOf('/') + 1));

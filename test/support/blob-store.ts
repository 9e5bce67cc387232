import { BlobFiles } from '../../node/storage/blobs/files.ts';
import { type BlobName, fileBytes } from '../../node/storage/blobs/format.ts';
import { type BlobDependencies, type BlobOptions, openBlobs } from '../../node/storage/blobs/store.ts';
import { DiskSet } from '../../node/storage/disks/disk-set.ts';
import { BlobTable } from '../../protocol/core/blob-table.ts';
import type { Blobs } from '../../protocol/core/ports/blobs.ts';

export interface OneDisk extends Omit<BlobOptions, 'disks' | 'directories' | 'table'> {
  readonly directory: string;
  readonly budgetBytes: number;
}

export const onOneDisk = ({ directory, budgetBytes, ...rest }: OneDisk): BlobOptions => ({
  ...rest,
  disks: new DiskSet([budgetBytes]),
  directories: [directory],
  table: new BlobTable(10_000, fileBytes),
});

/** Lets a blob store without entries find its files. */
export async function listed<B extends Blobs>(blobs: B): Promise<B> {
  for await (const _ of blobs.strays());
  return blobs;
}

export const openListedBlobs = async (options: OneDisk, deps: BlobDependencies): Promise<Blobs> =>
  listed(await openBlobs(onOneDisk(options), deps));

export async function blobsIn(directory: string): Promise<BlobName[]> {
  const found: BlobName[] = [];
  for await (const names of new BlobFiles(directory).list()) found.push(...names);
  return found;
}

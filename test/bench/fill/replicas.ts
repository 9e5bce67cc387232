import { readdirSync, watch } from 'node:fs';
import { join } from 'node:path';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { type Daemon, until } from '../../e2e/daemon.ts';
import { sum } from '../statistics.ts';
import { HOST } from '../typical/traffic.ts';
import type { File } from './clients.ts';

// The progress of a replica is read from the disk, because a question would cost the PoP more than the copy of a slice.

const START_MS = 60_000;
/** A copy that is slower than this has stalled, bytes per ms. */
const RATE_MIN = 2_000;

/** Returns the names of the complete blobs of a PoP. Each ends with its size. */
function blobsOf({ dataDir }: Daemon): string[] {
  const root = join(dataDir, 'blobs');
  const shards = readdirSync(root).filter((name) => name.length === 2);
  return shards.flatMap((shard) => readdirSync(join(root, shard)));
}

/** Returns a count of the bytes in the blobs that a PoP stores from now on. For a rival, it stays 0. */
export function countNewBytes(pop: Daemon | undefined): () => number {
  if (!pop) return () => 0;
  const known = new Set(blobsOf(pop));
  const sizeOf = (name: string) => (known.has(name) ? 0 : Number.parseInt(name.split('.')[1] ?? '', 36));
  return () => sum(blobsOf(pop).map(sizeOf));
}

const urlOf = ({ path }: File): string => `https://${HOST}${path}`;

/**
 * Lets the member copy files, and returns once it stores them, in one piece or as slices. A PoP acts on announcements only
 * every few seconds, so `onStart` is called when it opens the first file.
 */
export async function replicate(
  pop: Daemon,
  files: readonly File[],
  newBytes: () => number,
  onStart: () => void,
): Promise<void> {
  const watchers = ['temp', 'partial'].map((area) =>
    watch(join(pop.dataDir, 'blobs', area), () => {
      unwatch();
      onStart();
    }),
  );
  const unwatch = () => {
    for (const watcher of watchers) watcher.close();
  };
  // The head of a sliced file is stored with its record, and not as a blob.
  const wanted = sum(files.map(({ size }) => size - HEAD_BYTES));
  try {
    for (const file of files)
      await pop.rpc('announce', { url: urlOf(file), at: Date.now(), region: 'r1', check: false });
    await until(
      `the member in ${pop.dataDir} stores its replicas`,
      () => newBytes() >= wanted,
      START_MS + wanted / RATE_MIN,
    );
  } finally {
    unwatch();
  }
}

/** Ends the announcements of files, because a PoP accepts only a limited number. */
export async function cancel(pop: Daemon, files: readonly File[]): Promise<void> {
  for (const file of files) await pop.rpc('announce.cancel', { url: urlOf(file) });
}

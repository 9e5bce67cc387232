import { join } from 'node:path';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Identity } from '../cluster/identity.ts';
import { usableCores } from '../config/cgroups.ts';
import type { Config } from '../config/config.ts';
import { httpWorkers } from '../config/memory.ts';
import type { Memory } from '../platform/memory.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import type { BlobPlace } from '../storage/blobs/chunk-file.ts';
import { invalidationsOf } from '../storage/invalidations.ts';
import type { Pop } from './pop.ts';

/** Share of `memory.total` for the compressed bodies of all threads, and at most the same for their copies. */
const MEMORY_SHARE = 1 / 32;
/**
 * Memory for the copies of one thread: a share of `storage.memory`, within bounds. Small ones are mostly objects, which
 * must fit into its heap.
 */
const COPIES = { share: 1 / 2, leastBytes: 16 * 1024 * 1024, mostBytes: 256 * 1024 * 1024 };

interface Parts extends Pick<Pop, 'edge' | 'store'> {
  readonly config: Config;
  readonly identity: Identity;
  readonly memory: Memory;
  readonly log: Log;
  readonly metrics: MetricsRegistry;
}

/** Moves the listeners of the edge to worker threads, if the PoP has any. Closing the edge ends them. */
export async function startHttpThreads(
  { config, identity, edge, store, memory, log, metrics }: Parts,
  blobs: BlobPlace,
): Promise<void> {
  const threads = httpWorkers(config, usableCores(), memory.limit.max);
  if (threads === 0) return;
  const { HttpThreads } = await import('../http/threads/threads.ts');
  const shareBytes = Math.ceil((MEMORY_SHARE * memory.limit.max) / threads);
  const wantedBytes = Math.max(COPIES.leastBytes, Math.ceil(COPIES.share * config.storage.memory));
  const copyBytes = Math.min(wantedBytes, COPIES.mostBytes, shareBytes);
  // The other half is for the memory through which the threads share them.
  const formBytes = Math.ceil(shareBytes / 2);
  const keepsHeads = config.accessLog.format !== 'off' || config.traces.endpoint !== undefined;
  const entries = store.replicas.shared;
  const folders = store.disks.paths.map((path) => join(path, 'responses'));
  const place = { self: identity.self, entries: entries.memory, folders, blobs };
  const started = await HttpThreads.start(
    { threads, keepsHeads, copyBytes, formBytes, entries, store: place },
    edge.core,
    invalidationsOf(store),
  );
  if (!started) {
    if (config.http.threads)
      log.warn('http.threads is ignored, because this system cannot share a port among threads');
    return;
  }
  await edge.listeners.close();
  edge.listeners = started;
  metrics.sample('http_thread_busy_ratio', async () =>
    (await started.threads()).map(({ busy }, thread) => ({
      labels: { thread: String(thread) },
      value: busy,
    })),
  );
}

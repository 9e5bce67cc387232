// Reads that Linux answers from memory, or not at all. They cannot stall a thread, and save the way through the thread
// pool, which costs more than a small read. Elsewhere, and for any failure, callers take that way.

import { openSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';
import { attempt } from '../../protocol/core/attempt.ts';
import { type LibcFunction, libcFunction } from './libc.ts';

/** Maximum length of such a read, bytes. Copying more would delay other clients. */
const BYTES_MAX = 512 * 1024;
const RWF_NOWAIT = 8;
const OPENAT2 = 437;
const CACHESTAT = 451;
const AT_FDCWD = -100;
/** `struct open_how` with O_RDONLY | O_CLOEXEC, no mode, and RESOLVE_CACHED. */
const OPEN_IF_CACHED = BigUint64Array.of(0o2000000n, 0n, 0x20n);
const [PROT_READ, MAP_SHARED] = [1, 1];

const PROTOTYPES = {
  read: 'long preadv64v2(int, const iovec *, int, int64_t, int)',
  open: 'long syscall(long, long, const char *, const void *, size_t)',
  close: 'int close(int)',
  cachestat: 'long syscall(long, long, const void *, void *, long)',
  pageSize: 'int getpagesize()',
  map: 'intptr_t mmap64(intptr_t, size_t, int, int, int, int64_t)',
  mincore: 'int mincore(intptr_t, size_t, void *)',
  unmap: 'int munmap(intptr_t, size_t)',
};

type Libc = { readonly [name in keyof typeof PROTOTYPES]?: LibcFunction };

/** Empty until it is loaded, which the first use starts. */
let loaded: Libc = {};
let loading: Promise<void> | undefined;
let pageBytes = 0;
/** The arguments and the result of `cachestat`. */
const [range, counts] = [new BigUint64Array(2), new BigUint64Array(5)];

/** Resolves once the functions of this module do all that they can on this system. */
export function preparePageCache(): Promise<void> {
  loading ??= (async () => {
    const functions: Record<string, LibcFunction | undefined> = {};
    for (const [name, prototype] of Object.entries(PROTOTYPES))
      functions[name] = await libcFunction(prototype);
    loaded = functions;
    pageBytes = Number(loaded.pageSize?.() ?? 0);
  })();
  return loading;
}

function libc(): Libc {
  if (!loading) void preparePageCache();
  return loaded;
}

/** Fills `bytes` from an open file. Returns false if that would need the disk, or if the file ends before. */
export function readIfCached(file: number, bytes: Uint8Array, position: number): boolean {
  const { length } = bytes;
  return (
    length <= BYTES_MAX && libc().read?.(file, { base: bytes, length }, 1, position, RWF_NOWAIT) === length
  );
}

/** Opens a file for reading, unless that would need the disk. */
export function openIfCached(path: string): number | undefined {
  const file = openThroughLibc(path);
  if (file === undefined || isMainThread) return file;
  // When a thread dies, Node closes only the files that it has opened itself.
  libc().close?.(file);
  return attempt(() => openSync(path, 'r'));
}

function openThroughLibc(path: string): number | undefined {
  const file = Number(
    libc().open?.(OPENAT2, AT_FDCWD, path, OPEN_IF_CACHED, OPEN_IF_CACHED.byteLength) ?? -1,
  );
  return file < 0 ? undefined : file;
}

/** Like `readIfCached`, for a file that is not open. */
export function readPathIfCached(path: string, bytes: Uint8Array, position: number): boolean {
  const file = bytes.length > BYTES_MAX ? undefined : openThroughLibc(path);
  if (file === undefined) return false;
  try {
    return readIfCached(file, bytes, position);
  } finally {
    libc().close?.(file);
  }
}

/** Whether a part of a file is known to be in the page cache. Asking does not start a read. */
export function isCached(file: number, position: number, length: number): boolean {
  const { cachestat, map, mincore, unmap } = libc();
  if (!cachestat || !map || !mincore || !unmap) return false;
  const first = Math.floor(position / pageBytes);
  const pages = Math.ceil((position + length) / pageBytes) - first;
  range[0] = BigInt(position);
  range[1] = BigInt(length);
  if (cachestat(CACHESTAT, file, range, counts, 0) === 0 && Number(counts[0]) === pages) return true;
  // That call needs Linux 6.5, and does not see through an overlay file system.
  const address = map(0, pages * pageBytes, PROT_READ, MAP_SHARED, file, first * pageBytes);
  if (address === -1) return false;
  const states = Buffer.allocUnsafe(pages);
  const isKnown = mincore(address, pages * pageBytes, states) === 0;
  unmap(address, pages * pageBytes);
  return isKnown && states.every((state) => state & 1);
}

// Reads that Linux answers from memory, or not at all. They cannot stall a thread, and save the way through the thread
// pool, which costs more than a small read. Elsewhere, and for any failure, callers take that way.
import { type LibcFunction, libcFunction } from './libc.ts';

/** Maximum length of such a read, bytes. Copying more would delay other clients. */
const BYTES_MAX = 512 * 1024;
const RWF_NOWAIT = 8;
const OPENAT2 = 437;
const AT_FDCWD = -100;
/** `struct open_how` with O_RDONLY | O_CLOEXEC, no mode, and RESOLVE_CACHED. */
const OPEN_IF_CACHED = BigUint64Array.of(0o2000000n, 0n, 0x20n);

type Libc = Readonly<Record<'read' | 'syscall' | 'close', LibcFunction | undefined>>;

/** Empty until it is loaded, which the first read starts. */
let loaded: Partial<Libc> | undefined;

function libc(): Partial<Libc> {
  if (!loaded) void load();
  loaded ??= {};
  return loaded;
}

async function load(): Promise<void> {
  loaded = {
    read: await libcFunction('long preadv64v2(int, const iovec *, int, int64_t, int)'),
    syscall: await libcFunction('long syscall(long, long, const char *, const void *, size_t)'),
    close: await libcFunction('int close(int)'),
  };
}

/** Fills `bytes` from an open file. Returns false if that would need the disk, or if the file ends before. */
export function readIfCached(file: number, bytes: Uint8Array, position: number): boolean {
  const { length } = bytes;
  return (
    length <= BYTES_MAX && libc().read?.(file, { base: bytes, length }, 1, position, RWF_NOWAIT) === length
  );
}

/** Like `readIfCached`, for a file that is not open. */
export function readPathIfCached(path: string, bytes: Uint8Array, position: number): boolean {
  const { syscall, close } = libc();
  if (!syscall || !close || bytes.length > BYTES_MAX) return false;
  const file = Number(syscall(OPENAT2, AT_FDCWD, path, OPEN_IF_CACHED, OPEN_IF_CACHED.byteLength));
  if (file < 0) return false;
  try {
    return readIfCached(file, bytes, position);
  } finally {
    close(file);
  }
}

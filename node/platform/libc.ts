export type LibcFunction = (...args: unknown[]) => unknown;

/** Structures that prototypes may name. */
const STRUCTS = {
  iovec: { base: 'void *', length: 'size_t' },
  msghdr: {
    name: 'void *',
    nameLength: 'uint32_t',
    pieces: 'iovec *',
    pieceCount: 'size_t',
    control: 'void *',
    controlLength: 'size_t',
    flags: 'int',
  },
};

let library: Promise<{ func(prototype: string): LibcFunction }> | undefined;

/**
 * Returns a function of Linux's C library, given its prototype. Returns `undefined` if it is not available. The package
 * that calls it is optional, because it has no binary for some architectures.
 */
export async function libcFunction(prototype: string): Promise<LibcFunction | undefined> {
  if (process.platform !== 'linux') return undefined;
  library ??= import('koffi').then(({ load, struct }) => {
    for (const [name, members] of Object.entries(STRUCTS)) struct(name, members);
    return load(null);
  });
  return library.then((libc) => libc.func(prototype)).catch(() => undefined);
}

/**
 * Returns a function of Linux's C library, given its prototype. Returns `undefined` if it is not available. The package
 * that calls it is optional, because it has no binary for some architectures.
 */
export async function libcFunction(
  prototype: string,
): Promise<((...args: unknown[]) => unknown) | undefined> {
  if (process.platform !== 'linux') return undefined;
  return import('koffi').then(({ load }) => load(null).func(prototype)).catch(() => undefined);
}

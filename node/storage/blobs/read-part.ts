import { close, open, read } from 'node:fs';
import { readPathIfCached } from '../../platform/page-cache.ts';

/** Returns `length` bytes of a file, or fewer if it ends before. Costs half as much as a `FileHandle`. Throws the system's error. */
export function readPart(path: string, position: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  if (readPathIfCached(path, bytes, position)) return Promise.resolve(bytes);
  return new Promise((resolve, reject) => {
    open(path, 'r', (failure, file) => {
      if (failure) return reject(failure);
      const readFrom = (at: number): void =>
        read(file, bytes, at, length - at, position + at, (error, count) => {
          if (!error && count > 0 && at + count < length) return readFrom(at + count);
          close(file, () => undefined);
          if (error) reject(error);
          else resolve(bytes.subarray(0, at + count));
        });
      readFrom(0);
    });
  });
}

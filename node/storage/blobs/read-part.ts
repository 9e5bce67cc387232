import { close, open, read } from 'node:fs';
import { promisify } from 'node:util';
import { readIfCached, readPathIfCached } from '../../platform/page-cache.ts';

/** Returns `length` bytes of a file, or fewer if it ends before. Costs half as much as a `FileHandle`. Throws the system's error. */
export async function readPart(path: string, position: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  if (readPathIfCached(path, bytes, position)) return bytes;
  return promisify(open)(path, 'r').then((file) =>
    readOnPool(file, bytes, position).finally(() => close(file, () => undefined)),
  );
}

/** Like `readPart`, for an open file. */
export function readAt(file: number, position: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  return readIfCached(file, bytes, position) ? Promise.resolve(bytes) : readOnPool(file, bytes, position);
}

function readOnPool(file: number, bytes: Buffer, position: number): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const readFrom = (at: number): void =>
      read(file, bytes, at, bytes.length - at, position + at, (error, count) => {
        if (error) reject(error);
        else if (count > 0 && at + count < bytes.length) readFrom(at + count);
        else resolve(bytes.subarray(0, at + count));
      });
    readFrom(0);
  });
}

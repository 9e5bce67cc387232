import { close, open, read } from 'node:fs';
import { promisify } from 'node:util';
import { readIfCached, readPathIfCached } from '../../platform/page-cache.ts';
import type { DiskCalls } from '../disks/calls.ts';

/** Returns `length` bytes of a file, or fewer if it ends before. Costs half as much as a `FileHandle`. Throws the system's error. */
export async function readPart(
  calls: DiskCalls,
  path: string,
  position: number,
  length: number,
): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  if (readPathIfCached(path, bytes, position)) return bytes;
  return calls.run(() =>
    promisify(open)(path, 'r').then((file) =>
      readOnPool(file, bytes, position).finally(() => close(file, () => undefined)),
    ),
  );
}

/** Like `readPart`, for an open file. */
export function readAt(calls: DiskCalls, file: number, position: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  return readIfCached(file, bytes, position)
    ? Promise.resolve(bytes)
    : calls.run(() => readOnPool(file, bytes, position));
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

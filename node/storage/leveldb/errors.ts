import { PresageError } from '../../../protocol/core/errors.ts';

const causes = (error: unknown): unknown[] =>
  error instanceof Error && error.cause !== undefined ? [error, ...causes(error.cause)] : [error];

const levelCode = (error: unknown): string =>
  String((causes(error).at(-1) as { code?: unknown } | undefined)?.code ?? '');

export const reasonOf = (error: unknown): string => {
  const last = causes(error).at(-1);
  return last instanceof Error ? last.message : String(last);
};

/** LevelDB reports a file that it needs, but cannot find or read, as an error of I/O. */
const LOST_FILE = /(?:MANIFEST-\d+|\d+\.(?:ldb|sst)): (?:No such file|Input\/output error)/;

/** Converts an error of LevelDB to `STORE_LOCKED`, `STORE_CORRUPT`, `STORE_FULL` or `STORE_IO`. */
export function storeError(error: unknown, directory: string): PresageError {
  if (error instanceof PresageError) return error;
  const reason = reasonOf(error);
  const data = { directory };
  if (levelCode(error) === 'LEVEL_LOCKED')
    return new PresageError('STORE_LOCKED', `${directory} is in use by another process`, data, error);
  if (levelCode(error) === 'LEVEL_CORRUPTION' || LOST_FILE.test(reason))
    return new PresageError('STORE_CORRUPT', `${directory}: ${reason}`, data, error);
  const code = /no space left|ENOSPC|disk quota|file too large/i.test(reason) ? 'STORE_FULL' : 'STORE_IO';
  return new PresageError(code, `${directory}: ${reason}`, data, error);
}

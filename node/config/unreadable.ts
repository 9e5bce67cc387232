import { PresageError } from '../../protocol/core/errors.ts';

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file',
  EISDIR: 'a directory, not a file',
  EACCES: 'this user may not read it',
};

/** Returns the error for a file that the user has named, and that could not be read. */
export function unreadable(file: string, cause: unknown): PresageError {
  const { code = '', message } = cause as NodeJS.ErrnoException;
  return new PresageError('INPUT_UNREADABLE', `${file}: ${REASONS[code] ?? message}`, { file }, cause);
}

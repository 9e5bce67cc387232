import { createInterface } from 'node:readline';
import { text as readAll } from 'node:stream/consumers';
import { ReadStream } from 'node:tty';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { CommandIo } from '../../platform/terminal.ts';

export type TokenIo = Pick<CommandIo, 'cwd' | 'stdin' | 'stderr'>;

/** A paste has ended when no line has followed for this long, ms. Mail programs wrap a token into many lines. */
const PASTE_MS = 300;

/** Reads a token from standard input. A terminal does not show it. Throws `JOIN_TOKEN` after Ctrl-C. */
export async function readToken({ stdin, stderr }: TokenIo): Promise<string> {
  if (!(stdin instanceof ReadStream)) return readAll(stdin);
  // This puts the terminal into raw mode. Otherwise, it would cut a line after 4,095 characters.
  const lines = createInterface({ input: stdin, terminal: true, historySize: 0 });
  stderr.write('Paste the token, and press Enter. It is not shown: ');
  const ended = Promise.withResolvers<void>();
  let text = '';
  let timer: NodeJS.Timeout | undefined;
  lines.on('line', (line) => {
    text += line;
    clearTimeout(timer);
    // The last line of a paste may still wait for Enter.
    timer = setTimeout(() => lines.line === '' && ended.resolve(), PASTE_MS);
  });
  lines.on('close', ended.resolve);
  lines.on('SIGINT', () =>
    ended.reject(new PresageError('JOIN_TOKEN', 'no token was entered', { remedy: 'Repeat the command.' })),
  );
  await ended.promise.finally(() => {
    lines.close();
    stderr.write('\n');
  });
  return text;
}

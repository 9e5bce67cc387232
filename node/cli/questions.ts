import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import type { CommandIo } from '../platform/terminal.ts';

/** Whether a person can be asked. A script must never wait for an answer. */
export const isAtTerminal = ({ stdin }: CommandIo): boolean => 'isTTY' in stdin && stdin.isTTY === true;

/** Asks a question on standard error. Only "y" and "yes" agree. */
export async function agrees(question: string, { stdin, stderr }: CommandIo): Promise<boolean> {
  stderr.write(`${question} [y/N] `);
  // Unlike a loop over the stream, this leaves it open for another question.
  const lines = createInterface({
    input: stdin instanceof Readable ? stdin : Readable.from(stdin),
    terminal: false,
  });
  const { value = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return /^y(es)?$/i.test(value.trim());
}

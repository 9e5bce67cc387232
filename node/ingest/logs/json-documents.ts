import { JSONParser, TokenType } from '@streamparser/json';
import { peek } from '../../platform/peek.ts';
import { LINE_LENGTH_MAX, type Line, linesOf } from './lines.ts';

/** The start of an array of objects, or of an object that spans several lines. */
const DOCUMENT = /^\s*(?:\[\s*\{|\{\s*\n\s+")/;
/** The start of the object in which Azure wraps its rows. */
const WRAPPER = /^\s*\{\s*"records"\s*:\s*\[/;
const HEAD_BYTES = 64;
/** Maximum number of characters of a row with its indentation. The parser keeps all of them in memory. */
const ROW_MAX = 4 * LINE_LENGTH_MAX;
/** Lines, and pieces of long ones. */
const PARTS = /[^\n]{1,16384}\n?|\n/gu;
const DAMAGED = { fault: 'damaged JSON, or not UTF-8' };

/** Yields the lines of a log. In a JSON array or in indented JSON, each object counts as one line. */
export async function* rowsOf(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Line[]> {
  const { head, whole } = await peek(pieces, ({ length }) => length >= HEAD_BYTES);
  const start = head.toString('utf8', 0, HEAD_BYTES);
  if (!WRAPPER.test(start) && !DOCUMENT.test(start)) return yield* linesOf(whole, 'raw');
  const decoder = new TextDecoder();
  const rows: Line[] = [];
  let reader: RowReader | undefined = new RowReader(start, rows);
  /** While there is no reader: the start of the current line. The next line that opens an object gets a new one. */
  let skipped: string | undefined;
  for await (const piece of whole) {
    for (const part of decoder.decode(piece, { stream: true }).match(PARTS) ?? []) {
      const isWhole = part.endsWith('\n');
      let text = part;
      if (skipped !== undefined) {
        text = (skipped + part).trimStart();
        skipped = isWhole || text.length >= HEAD_BYTES ? undefined : text;
        if (skipped === undefined && text.startsWith('{')) reader = new RowReader(text, rows, true);
      }
      if (reader && !reader.write(text)) reader = undefined;
      if (!reader && isWhole) skipped = '';
    }
    if (rows.length > 0) yield rows.splice(0);
  }
  if (skipped?.startsWith('{')) {
    reader = new RowReader(skipped, rows, true);
    if (!reader.write(skipped)) reader = undefined;
  }
  if (reader?.isInRow) rows.push(DAMAGED);
  if (rows.length > 0) yield rows;
}

/** Adds the rows of JSON documents to a list. */
class RowReader {
  readonly #parser: JSONParser;
  readonly #rows: Line[];
  /** Number of open objects, without Azure's wrapper. */
  #depth: number;
  #unread = 0;
  readonly #isResumed: boolean;

  constructor(start: string, rows: Line[], isResumed = false) {
    this.#isResumed = isResumed;
    const isWrapped = WRAPPER.test(start);
    const path = isWrapped ? '$.records.*' : /^\s*\[/.test(start) ? '$.*' : '$';
    this.#rows = rows;
    this.#depth = isWrapped ? -1 : 0;
    this.#parser = new JSONParser({ paths: [path], keepStack: false, separator: '' });
    this.#parser.onToken = ({ token }) => {
      this.#depth += Number(token === TokenType.LEFT_BRACE) - Number(token === TokenType.RIGHT_BRACE);
    };
    this.#parser.onValue = ({ value }) => {
      const row = JSON.stringify(value);
      this.#unread = 0;
      rows.push(row.includes('\ufffd') ? DAMAGED : row);
    };
  }

  get isInRow(): boolean {
    return this.#depth > 0;
  }

  /** Returns false if the text is damaged. The reader then takes no more. */
  write(text: string): boolean {
    this.#unread += text.length;
    try {
      if (this.#unread > ROW_MAX) throw new Error('the row is too long');
      // A NUL in a string must cost only its row, also if the whole array is one line.
      this.#parser.write(text.replaceAll('\0', '\ufffd'));
      return true;
    } catch {
      // A reader that has started inside an array fails at the comma after each row, which loses nothing.
      if (this.isInRow || !this.#isResumed) this.#rows.push(DAMAGED);
      return false;
    }
  }
}

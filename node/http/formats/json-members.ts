import { malformed } from './listing.ts';

const [QUOTE, BACKSLASH, COMMA, COLON, OPEN_LIST, CLOSE_LIST, OPEN, CLOSE] = Buffer.from('"\\,:[]{}');
/** Longer names are cut, bytes. */
const NAME_MAX = 256;

/** A member of an object that is itself the member `parent` of a document. Its value lies between two byte offsets. */
export interface JsonMember {
  readonly parent: string;
  readonly name: string;
  readonly start: number;
  readonly end: number;
}

/**
 * Finds the members at the second level of a JSON document. It builds no value and checks no syntax, so it is many times
 * faster than a streaming parser. Escapes in names stay as they are.
 */
export class MemberFinder {
  #offset = 0;
  #depth = 0;
  #isInText = false;
  #isEscaped = false;
  /** The last text at the first two levels. */
  #text = '';
  #parent = '';
  #open: Omit<JsonMember, 'end'> | undefined;

  write(piece: Buffer): JsonMember[] {
    const members: JsonMember[] = [];
    for (let at = this.#isInText ? this.#skipText(piece, 0) + 1 : 0; at < piece.length; at += 1) {
      const byte = piece[at];
      if (byte === QUOTE) {
        this.#text = '';
        at = this.#skipText(piece, at + 1);
      } else if (this.#depth <= 2) this.#note(byte, this.#offset + at, members);
      if (byte === OPEN || byte === OPEN_LIST) this.#depth += 1;
      else if (byte === CLOSE || byte === CLOSE_LIST) this.#depth -= 1;
    }
    this.#offset += piece.length;
    return members;
  }

  end(): void {
    if (this.#depth !== 0) throw malformed('it is incomplete');
  }

  #note(byte: number | undefined, offset: number, members: JsonMember[]): void {
    if (byte === COLON && this.#depth === 1) this.#parent = this.#text;
    else if (byte === COLON) this.#open = { parent: this.#parent, name: this.#text, start: offset + 1 };
    else if (this.#open && (byte === COMMA || byte === CLOSE)) {
      members.push({ ...this.#open, end: offset });
      this.#open = undefined;
    }
  }

  /** Returns the position of the closing quote, or the end of the piece. */
  #skipText(piece: Buffer, start: number): number {
    let at = start + Number(this.#isEscaped);
    while (at < piece.length && piece[at] !== QUOTE) at += piece[at] === BACKSLASH ? 2 : 1;
    this.#isInText = at >= piece.length;
    this.#isEscaped = at > piece.length;
    if (this.#depth <= 2)
      this.#text += piece.toString('latin1', start, Math.min(at, start + NAME_MAX - this.#text.length));
    return at;
  }
}

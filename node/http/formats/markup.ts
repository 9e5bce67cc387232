import { Parser } from 'htmlparser2';

/** Characters that are parsed in one step. */
const STEP = 4_096;
/** Maximum nesting of elements. The parser's time per tag grows with the depth. */
const DEPTH_MAX = 512;

export type Attributes = Readonly<Record<string, string | undefined>>;

export type MarkupEvent =
  | { readonly type: 'open'; readonly name: string; readonly attributes: Attributes }
  /** `text` is the text since the previous tag. */
  | { readonly type: 'close'; readonly name: string; readonly text: string }
  /** Marks the end of a step. */
  | { readonly type: 'pause' };

/** Parses HTML or XML piece by piece. */
export class MarkupParser {
  readonly #events: MarkupEvent[] = [];
  readonly #parser: Parser;
  #depth = 0;
  #text = '';

  constructor(options: { readonly xmlMode: boolean }) {
    this.#parser = new Parser(
      {
        onopentag: (name, attributes) => this.#add({ type: 'open', name, attributes }, 1),
        ontext: (piece) => {
          this.#text += piece;
        },
        onclosetag: (name) => this.#add({ type: 'close', name, text: this.#text }, -1),
      },
      options,
    );
  }

  /** Whether the caller should stop. */
  get isTooDeep(): boolean {
    return this.#depth > DEPTH_MAX;
  }

  write(piece: string): MarkupEvent[] {
    this.#parser.write(piece);
    return this.#events.splice(0);
  }

  /** Like `write`, in short steps. Stops early if elements are nested too deeply. */
  *steps(source: string): Generator<MarkupEvent> {
    for (let at = 0; at < source.length && !this.isTooDeep; at += STEP) {
      yield* this.write(source.slice(at, at + STEP));
      yield { type: 'pause' };
    }
  }

  #add(event: MarkupEvent, deeper: number): void {
    this.#depth += deeper;
    this.#events.push(event);
    this.#text = '';
  }
}

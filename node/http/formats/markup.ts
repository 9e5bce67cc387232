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

/** Parses HTML or XML step by step. Stops early if elements are nested too deeply. */
export function* markupEvents(
  source: string,
  options: { readonly xmlMode: boolean },
): Generator<MarkupEvent> {
  const events: MarkupEvent[] = [];
  let depth = 0;
  let text = '';
  const parser = new Parser(
    {
      onopentag(name, attributes) {
        depth += 1;
        events.push({ type: 'open', name, attributes });
        text = '';
      },
      ontext(piece) {
        text += piece;
      },
      onclosetag(name) {
        depth -= 1;
        events.push({ type: 'close', name, text });
        text = '';
      },
    },
    options,
  );
  for (let at = 0; at < source.length && depth <= DEPTH_MAX; at += STEP) {
    parser.write(source.slice(at, at + STEP));
    yield* events.splice(0);
    yield { type: 'pause' };
  }
}

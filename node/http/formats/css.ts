import { TokenType, tokenizer } from '@csstools/css-tokenizer';
import type { Outline } from './outline.ts';

/** Characters that are read in one step. Longer rules, such as embedded fonts, are skipped. */
const STEP = 16_384;
/** Font formats that style sheets list only for old browsers. */
const FALLBACK_FONT = /\.(?:eot|ttf|otf|woff)(?:$|[?#])/i;

/** Finds the imports, images and fonts of a style sheet. */
export function* scanCss(text: string, outline: Outline): Generator<void, void> {
  // The tokenizer cannot pause within a token, so it receives pieces that end with a rule.
  for (let at = 0; at < text.length && !outline.isFull; ) {
    const piece = text.slice(at, at + STEP);
    const length = piece.length < STEP ? piece.length : piece.lastIndexOf('}') + 1;
    scanRules(piece.slice(0, length), outline);
    at = length > 0 ? at + length : text.indexOf('}', at) + 1 || text.length;
    yield;
  }
}

function scanRules(css: string, outline: Outline): void {
  const tokens = tokenizer({ css });
  let expectsUrl = false;
  while (!tokens.endOfFile()) {
    const [type, source, , , data] = tokens.nextToken();
    if (type === TokenType.Whitespace || type === TokenType.Comment) continue;
    if (type === TokenType.URL || (type === TokenType.String && expectsUrl)) {
      if (!FALLBACK_FONT.test(data.value)) outline.add(data.value);
    }
    expectsUrl = /^(?:url\(|@import)$/i.test(source);
  }
}

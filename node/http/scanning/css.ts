import { TokenType, tokenizer } from '@csstools/css-tokenizer';
import { type Outline, URL_MAX } from './outline.ts';

/** Tokens that are read in one step. */
const STEP = 512;
/** Font formats that style sheets list only for old browsers. */
const FALLBACK_FONT = /\.(?:eot|ttf|otf|woff)(?:$|[?#])/i;
/** Runs of characters that may form one token. */
const RUN = /[^\s"'(){};]+/g;

/** Finds the imports, images and fonts of a style sheet. */
export function* scanCss(text: string, outline: Outline): Generator<void, void> {
  // The tokenizer overflows the stack on huge tokens, such as embedded fonts. Shortened, they are still no valid URL.
  const tokens = tokenizer({ css: text.replace(RUN, (run) => run.slice(0, URL_MAX + 1)) });
  let expectsUrl = false;
  for (let count = 1; !tokens.endOfFile() && !outline.isFull; count += 1) {
    if (count % STEP === 0) yield;
    const [type, source, , , data] = tokens.nextToken();
    if (type === TokenType.Whitespace || type === TokenType.Comment) continue;
    if (type === TokenType.URL || (type === TokenType.String && expectsUrl)) {
      if (!FALLBACK_FONT.test(data.value)) outline.add(data.value);
    }
    expectsUrl = /^(?:url\(|@import)$/i.test(source);
  }
}

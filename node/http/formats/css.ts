import { TokenType, tokenizer } from '@csstools/css-tokenizer';
import type { Outline } from './outline.ts';

/** Characters that are read in one step. Longer rules, such as embedded fonts, are skipped. */
const STEP = 16_384;
/** Most rules name no file, and need no tokenizer. */
const NAMES_FILE = /@import|url\((?!["']?data:)/i;
/** The formats and extensions of fonts that no current browser loads. */
const OLD_FORMAT = /^(?:embedded-opentype|eot|svg)$/i;
const OLD_FONT = /\.(?:eot|svg)(?:$|[?#])/i;

/** Finds the imports, images and fonts of a style sheet. */
export function* scanCss(text: string, outline: Outline): Generator<void, void> {
  // The tokenizer cannot pause within a token, so it receives pieces that end with a rule.
  for (let at = 0; at < text.length && !outline.isFull;) {
    const piece = text.slice(at, at + STEP);
    const length = piece.length < STEP ? piece.length : piece.lastIndexOf('}') + 1;
    if (NAMES_FILE.test(piece)) scanRules(piece.slice(0, length), outline);
    at = length > 0 ? at + length : text.indexOf('}', at) + 1 || text.length;
    yield;
  }
}

/** A declaration or an at-rule. */
interface Statement {
  /** Its first token, in lower case. */
  readonly name: string;
  readonly sources: { readonly url: string; format?: string }[];
  /** Whether more than a URL follows the name, such as a media query. */
  hasConditions: boolean;
}

function scanRules(css: string, outline: Outline): void {
  for (const { name, sources, hasConditions } of statementsOf(css)) {
    // Of the sources of a font, a browser loads the first that it can read.
    if (name === 'src')
      outline.add(
        sources.find(({ url, format }) => !(format ? OLD_FORMAT.test(format) : OLD_FONT.test(url)))?.url,
      );
    else if (name === '@import' && !hasConditions)
      outline.addBlocker(sources[0]?.url, { as: 'style', isCrossOrigin: false });
    else for (const { url } of sources) outline.add(url);
  }
}

/** Yields the statements that have a URL. */
function* statementsOf(css: string): Generator<Statement> {
  const tokens = tokenizer({ css });
  let statement: Statement | undefined;
  let previous = '';
  while (!tokens.endOfFile()) {
    const [type, source, , , data] = tokens.nextToken();
    if (type === TokenType.Whitespace || type === TokenType.Comment) continue;
    const last = statement?.sources.at(-1);
    if (type === TokenType.Semicolon || type === TokenType.OpenCurly || type === TokenType.CloseCurly) {
      if (statement && last) yield statement;
      statement = undefined;
      continue;
    }
    statement ??= { name: source.toLowerCase(), sources: [], hasConditions: false };
    if (type === TokenType.URL || (type === TokenType.String && /^(?:url\(|@import)$/i.test(previous)))
      statement.sources.push({ url: data.value });
    else if (last && type !== TokenType.CloseParen) {
      statement.hasConditions = true;
      if (/^format\($/i.test(previous)) last.format = source.replace(/["']/g, '');
    }
    previous = source;
  }
  if (statement?.sources.length) yield statement;
}

import { malformed } from './listing.ts';

/** Maximum length of a tag, a comment or a string, characters. */
const TOKEN_MAX = 1024 * 1024;

/** Returns what to write in place of a link, if anything. */
export type Relink = (link: string) => string | undefined;

/**
 * Changes the links of an index piece by piece, and keeps all else as it is. The result does not depend on where the pieces
 * end, so that all PoPs get the same bytes. Text has one character for each byte.
 */
export interface LinkEditor {
  /** Throws `INPUT_MALFORMED` if a token is too long. */
  write(piece: string): string;
  end(): string;
}

/** @param token a sticky pattern. It must not match a token that further text could change, except for plain text. */
function byTokens(token: RegExp, edit: (token: string) => string): LinkEditor {
  let rest = '';
  let unfinished = 0;
  function edited(): string {
    let [text, at] = ['', 0];
    token.lastIndex = 0;
    for (let found = token.exec(rest); found; found = token.exec(rest)) {
      text += edit(found[0]);
      at += found[0].length;
    }
    rest = rest.slice(at);
    unfinished = rest.length;
    if (unfinished > TOKEN_MAX) throw malformed(`it has a tag or string of more than ${TOKEN_MAX} bytes`);
    return text;
  }
  return {
    write(piece) {
      rest += piece;
      // Wait until a long token has doubled, or tiny pieces would take quadratic time.
      return rest.length >= 2 * unfinished ? edited() : '';
    },
    end: () => edited() + rest,
  };
}

/** Text, a comment, a script or style sheet, any other tag, or a `<` that begins none. */
const OF_HTML =
  /[^<]+|<!--.*?-->|<(script|style)[\s>].*?<\/\1|<(?!(?:script|style)[\s>])[a-z](?:[^=>]|=\s*"[^"]*"|=\s*'[^']*'|=(?=\s*[^\s"']))*>|<(?=[^a-z!]|![^-]|!-[^-])/isy;
const ATTRIBUTE = /([^\s"'=]+)(\s*=\s*)(?:"([^"]*)"|'([^']*)'|([^\s>]+))|[^\s"'=]+/g;

/** Edits the page of a Python project (PEP 503). */
export function pageEditor(relink: Relink): LinkEditor {
  let hasBase = false;
  return byTokens(OF_HTML, (token) => {
    // Leave a page with a base alone, because a client would resolve the new links against that.
    hasBase ||= /^<base\s/i.test(token) && /\shref\s*=/i.test(token);
    if (hasBase || !/^<a\s/i.test(token)) return token;
    return token.replace(
      ATTRIBUTE,
      (attribute, name?: string, equals?: string, ...values: (string | undefined)[]) => {
        const link =
          name?.toLowerCase() === 'href' ? relink(values[0] ?? values[1] ?? values[2] ?? '') : undefined;
        const quote = values[0] !== undefined ? '"' : values[1] !== undefined ? "'" : '';
        return link === undefined ? attribute : `${name}${equals}${quote}${link}${quote}`;
      },
    );
  });
}

/** A string, a sign of the structure, or anything between them. */
const OF_JSON = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]:,]|[^"{}[\]:,]+/sy;

/** Edits the strings at some paths of keys in JSON, such as `files.url` or `versions.*.dist`. Lists do not count in them. */
export function jsonEditor(paths: readonly string[], relink: Relink): LinkEditor {
  const wanted = paths.map((path) => path.split('.').map((key) => (key === '*' ? undefined : `"${key}"`)));
  const depthMax = Math.max(...wanted.map(({ length }) => length));
  /** The current key of each open object, as far as the paths reach. */
  const keys: (string | undefined)[] = [];
  let [depth, last, isValue] = [0, '', false];
  return byTokens(OF_JSON, (token) => {
    if (token[0] === '"') {
      last = token;
      const isWanted =
        isValue &&
        wanted.some((path) => depth === path.length && path.every((key, at) => !key || key === keys[at]));
      // Unescape `\/`, because some encoders escape each slash.
      const link = isWanted
        ? relink(token.slice(1, -1).replace(/\\(.)/gs, (all, char) => (char === '/' ? char : all)))
        : undefined;
      return link === undefined ? token : `"${link}"`;
    }
    if (token === '{') depth += 1;
    else if (token === '}') depth -= 1;
    else if (token === ':' && depth >= 1 && depth <= depthMax) keys[depth - 1] = last;
    if (/^[{}[\]:,]/.test(token)) isValue = token === ':';
    return token;
  });
}

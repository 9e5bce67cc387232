import { JSONParser, TokenType } from '@streamparser/json';
import { type IndexParser, type Listed, malformed } from './listing.ts';

const DEPTH_MAX = 64;
/** Maximum number of characters between two selected values. The parser may keep all of them in memory. */
const VALUE_MAX = 4 * 1024 * 1024;

/**
 * Returns a parser that calls `read` for each value at one of `paths`, such as `$.layers.*`, with the names that lead to
 * it. Unlike `JSON.parse`, it neither blocks the event loop nor keeps the document.
 */
export function jsonParser(
  paths: readonly string[],
  read: (value: unknown, path: readonly unknown[]) => Listed[],
): IndexParser {
  const parser = new JSONParser({ paths: [...paths], keepStack: false });
  const files: Listed[] = [];
  let depth = 0;
  let unread = 0;
  parser.onToken = ({ token }) => {
    if (token === TokenType.LEFT_BRACE || token === TokenType.LEFT_BRACKET) depth += 1;
    if (token === TokenType.RIGHT_BRACE || token === TokenType.RIGHT_BRACKET) depth -= 1;
    if (depth > DEPTH_MAX) throw new Error('its values are nested too deeply');
  };
  parser.onValue = ({ value, key, parent, stack }) => {
    // Delete the value from its parent, which would keep all its members in memory if it is selected too.
    if (parent && typeof key === 'string') Reflect.deleteProperty(parent, key);
    unread = 0;
    files.push(...read(value, [...stack.slice(1).map((outer) => outer.key), key]));
  };
  return {
    write(piece) {
      unread += piece.length;
      try {
        if (unread > VALUE_MAX) throw new Error('one of its values is too large');
        parser.write(piece);
      } catch (error) {
        throw malformed((error as Error).message);
      }
      return files.splice(0);
    },
    end() {
      if (!parser.isEnded) throw malformed('it is incomplete');
      return [];
    },
  };
}

import { escapeBytes } from '../../../protocol/sites/key.ts';
import { HEADER_BYTES_MAX } from '../messages/messages.ts';
import { trimmedValue } from '../semantics/fields.ts';

const FRAMING = new Set([
  'content-length',
  'expect',
  'http2-settings',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);
/** Most names need no closer look, because they have another length. */
const FRAMING_LENGTHS = new Set([...FRAMING, 'connection'].map(({ length }) => length));
const VISIBLE = /^[\x21-\x7e\x80-\xff]+$/;
/** Matches the header lines and the final empty line, starting at `lastIndex`. */
const FIELDS = /(?:[\w!#$%&'*+.^`|~-]+:[\t\x20-\x7e\x80-\xff]*\r\n)*\r\n/y;

/** Head of a request that is read without Node's parser. */
export interface Head {
  readonly method: 'GET' | 'HEAD';
  readonly target: string;
  /** Header lines as `[name, value, …]`, with trimmed values. */
  readonly raw: string[];
  /** Bytes up to the end of the empty line. */
  readonly length: number;
}

/**
 * Parses the head of a plain HTTP/1.1 GET or HEAD at the start of `bytes`, by the strict grammar of RFC 9112. Returns
 * `undefined` if it is incomplete, malformed, or has a header that affects framing or the connection. Leaving those
 * cases to Node's parser prevents request smuggling.
 */
export function readHead(bytes: Buffer): Head | undefined {
  const text = bytes.toString('latin1', 0, Math.min(bytes.length, HEADER_BYTES_MAX));
  const method = text.startsWith('GET /') ? 'GET' : text.startsWith('HEAD /') ? 'HEAD' : undefined;
  const lineEnd = text.indexOf('\r\n');
  if (method === undefined || lineEnd < 0 || !text.endsWith(' HTTP/1.1', lineEnd)) return undefined;
  const target = text.slice(method.length + 1, lineEnd - 9);
  if (!VISIBLE.test(target)) return undefined;
  FIELDS.lastIndex = lineEnd + 2;
  if (!FIELDS.test(text)) return undefined;
  const length = FIELDS.lastIndex;
  const raw: string[] = [];
  for (let at = lineEnd + 2; at < length - 2;) {
    const colon = text.indexOf(':', at);
    const stop = text.indexOf('\r', colon);
    const name = text.slice(at, colon);
    const value = trimmedValue(text, colon + 1, stop);
    if (framing(name, value)) return undefined;
    raw.push(name, value);
    at = stop + 2;
  }
  return { method, target: escapeBytes(target), raw, length };
}

/** Percent-encodes bytes beyond ASCII in the target of the first request, because Node's parser rejects them. */
export function withEscapedTarget(bytes: Buffer): Buffer {
  const [start = ''] =
    /^[A-Z-]+ [!-~]*[\x80-\xff][!-~\x80-\xff]*/.exec(bytes.toString('latin1', 0, HEADER_BYTES_MAX)) ?? [];
  return start ? Buffer.concat([Buffer.from(escapeBytes(start)), bytes.subarray(start.length)]) : bytes;
}

/** Whether a header affects message framing or the state of the connection. */
function framing(name: string, value: string): boolean {
  if (!FRAMING_LENGTHS.has(name.length)) return false;
  const lower = name.toLowerCase();
  return FRAMING.has(lower) || (lower === 'connection' && value.toLowerCase() !== 'keep-alive');
}
